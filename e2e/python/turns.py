"""Runs that take turns, so that a noisy machine troubles both sides of a comparison alike."""

import sys
from collections.abc import Callable
from functools import partial
from operator import itemgetter
from statistics import median
from typing import TypeVar

import tables

Result = TypeVar("Result")
FIGURES = {
    "server CPU, ms each": lambda report: report["server_cpu_ms_each"],
    "per second": lambda report: report["per_second"],
    "p50 ms": lambda report: report["latency_ms"]["p50"],
    "p99 ms": lambda report: report["latency_ms"]["p99"],
}
# Load and worker share the machine with the servers, so that throughput and latency are theirs, too.
WITH_LOAD = FIGURES | {"load CPU, ms each": lambda report: report["bench_cpu_ms_each"]}
OF_SHORT_TURNS = {
    "server CPU, ms each": FIGURES["server CPU, ms each"],
    # Each has had half of the time.
    "per second": lambda report: 2 * report["per_second"],
}


def chosen(names: list[str], wishes: list[str]) -> list[str]:
    """Each wish is for the row of that name, or else for all whose names have it. All without any."""
    found = set()
    for wish in wishes:
        fitting = [wish] if wish in names else [name for name in names if wish in name]
        if not fitting:
            sys.exit(f"there is no row {wish!r}, but: {'; '.join(names)}")
        found.update(fitting)
    return [name for name in names if name in found or not wishes]


def command_line(usage: str, rows: list[str]) -> tuple[str, int, str | None, list[str]]:
    """BINARY [PAIRS [BEFORE [ROW]...]]"""
    binary, pairs, before = [*sys.argv[1:], None, None, None][:3]
    if not binary or pairs and not pairs.isdigit():
        sys.exit(usage)
    return binary, int(pairs or 5), before, chosen(rows, sys.argv[4:])


def take_turns(pairs: int, one: Callable[[], Result], other: Callable[[], Result]) -> list[tuple[Result, Result]]:
    """What both gave, in pairs."""
    results = []
    for number in range(pairs):
        # Whoever is second finds a warmer machine.
        if number % 2 == 0:
            results.append((one(), other()))
        else:
            second = other()
            results.append((one(), second))
    return results


def compare(pairs: int, title: str, ours: Callable[[], dict], name: str, other: Callable[[], dict]) -> None:
    tell(take_turns(pairs, ours, other), title, name, FIGURES)


def tell(runs: list[tuple[dict, dict]], title: str, name: str, figures: dict[str, Callable[[dict], float]] | None = None) -> None:
    """Prints the medians of what both report, and of the ratios. Without `figures`, of all that is in the reports."""
    figures = figures or {figure: itemgetter(figure) for figure in runs[0][0]}
    cells = {}
    for figure_name, figure in figures.items():
        columns = [[figure(report) for report in column] for column in zip(*runs)]
        ratios = sorted(mine / theirs for mine, theirs in zip(*columns))
        mine, theirs = (median(column) for column in columns)
        spread = f"{median(ratios):.2f} ({ratios[0]:.2f} to {ratios[-1]:.2f})"
        print(f"{title}  {figure_name:20} {mine:9.3f}  {name} {theirs:9.3f}  ratio {spread}", flush=True)
        cells[figure_name] = tables.cell(mine, theirs, ratios)
    tables.add_row(title, name, cells)


def tell_terms(runs: list[tuple[dict, dict]], title: str, name: str) -> None:
    """Of each run, since most should have none."""
    ours, theirs = ([report["terms"] for report in side] for side in zip(*runs))
    print(f"{title}  new terms {ours}  {name} {theirs}", flush=True)


def tell_rows_of_clusters(usage: str, rows: list[str], run: Callable[[str, str, str, bool], dict], untroubled: str, figures: dict) -> None:
    """`run(binary, row, server, is_troubled)` takes turns with the build BEFORE, or else with the same build without the trouble."""
    binary, pairs, before, rows = command_line(usage, rows)
    name, other = ("before", (before, True)) if before else (untroubled, (binary, False))
    for row in rows:
        runs = take_turns(pairs, partial(run, binary, row, binary, True), partial(run, binary, row, *other))
        tell(runs, row, name, figures)
        tell_terms(runs, row, name)
