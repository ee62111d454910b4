"""Walks through the official Web UI in Chromium: every page, every action.

    python e2e/python/ui/run.py ORIGIN GRPC_ADDRESS PICTURES [--only NAME ...]

ORIGIN is where the UI is, whoever serves it; GRPC_ADDRESS the server behind it. `stage.py` starts both.
"""

import argparse
import logging
import pathlib
import sys
import time
import traceback

import data
import ending
from actions import ACTIONS
from pages import pages, visit
from temporalio.client import Client
from watch import Browser, Watched

TOLD_MAX_CHARS = 1500


async def look(browser: Watched, client: Client, only: list[str]) -> tuple[int, list[str]]:
    shown = client.get_workflow_handle("shown")
    wanted = [page for page in pages((await shown.describe()).run_id) if not only or page.name in only]
    wrong = []
    for page in wanted:
        wrong += [f"page {page.name}: {problem}" for problem in await visit(browser, page)]
    return len(wanted), wrong


async def act(browser: Watched, client: Client, only: list[str]) -> tuple[int, list[str]]:
    wanted = {name: action for name, action in ACTIONS.items() if not only or name in only}
    wrong = []
    for name, action in wanted.items():
        try:
            await action(browser, client)
        except Exception:
            wrong.append(f"action {name}: {traceback.format_exc(limit=-2)[:TOLD_MAX_CHARS]}")
        await browser.picture(f"action-{name}")
        wrong += [f"action {name}: {problem}" for problem in browser.take_problems()]
    return len(wanted), wrong


async def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("origin")
    parser.add_argument("address")
    parser.add_argument("pictures", type=pathlib.Path)
    parser.add_argument("--only", nargs="*", default=[], help="pages and actions by name; without: all")
    args = parser.parse_args()
    logging.getLogger("temporalio").setLevel(logging.CRITICAL)
    begun = time.monotonic()
    client = await data.connect(args.address)
    async with data.worker(client):
        await data.prepare(client)
        async with Browser(args.origin, args.pictures) as browser:
            looked, wrong = await look(browser, client, args.only)
            acted, failed = await act(browser, client, args.only)
    for problem in wrong + failed:
        print(f"ui: {problem}", file=sys.stderr)
    print(f"ui: {looked} pages, {acted} actions, {time.monotonic() - begun:.0f} s, pictures in {args.pictures}")
    return 1 if wrong or failed else 0


ending.run(main())
