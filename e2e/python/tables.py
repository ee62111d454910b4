"""Comparisons as the tables of `docs/benchmarks.md`, in the file that `BENCH_TABLES` names. Row by row, so that a run may be broken off."""

import os
from statistics import median


def number(value: float) -> str:
    return f"{value:,.{2 if value < 3 else 1 if value < 30 else 0}f}"


def cell(mine: float, theirs: float, ratios: list[float]) -> str:
    """Bold where all pairs agree on which side has more."""
    low, high = round(min(ratios), 2), round(max(ratios), 2)
    mark = "**" if len(ratios) > 1 and (low > 1 or high < 1) else ""
    return f"{number(mine)} / {number(theirs)}: {mark}{median(ratios):.2f}{mark} ({low:.2f} to {high:.2f})"


def line(*cells: str) -> str:
    return f"| {' | '.join(cells)} |\n"


def add_row(title: str, other: str, cells: dict[str, str]) -> None:
    """To the last table, if that has the same columns."""
    if not (path := os.environ.get("BENCH_TABLES")):
        return
    head = line(f"ours / {other}", *cells) + "|---" * (len(cells) + 1) + "|\n"
    with open(path, "a+") as page:
        page.seek(0)
        if not page.read().split("\n\n")[-1].lstrip().startswith(head):
            page.write(f"\n{head}")
        page.write(line(title, *cells.values()))
