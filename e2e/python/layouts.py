"""What a merge would cost if closed histories, or whole runs, lay apart from their keys.

    python3 e2e/python/layouts.py BINARY PAIRS LAYOUTS

LAYOUTS is the program of `crates/server/examples/layouts.rs`, which says what each row is. A node is filled with as many workflows as eight flushes have.
"""

import json
import subprocess
import sys
import tempfile
from functools import partial

from aging import exactly
from loads import bench
from servers import DevServer
from turns import take_turns, tell

WORKFLOWS = 140_000


def merge(program: str, data: str, layout: str) -> dict:
    report = json.loads(subprocess.check_output([program, data, layout]))
    return {"CPU, µs each": report["CPU s"] * 1e6 / WORKFLOWS, "rows each": report["rows"] / WORKFLOWS, "bytes each": report["bytes"] / WORKFLOWS}


def main() -> None:
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    binary, pairs, program = sys.argv[1:]
    with tempfile.TemporaryDirectory(prefix="perpetuo-layouts-") as data:
        with DevServer(binary, data=data) as node:
            report = bench(binary, node, [*exactly(WORKFLOWS, "activities"), "--verify-max", "0"])
        print(f"a workflow took {report['server_cpu_ms_each'] * 1e3:.0f} µs of the server's CPU", flush=True)
        for layout in ("events", "histories", "runs"):
            tell(take_turns(int(pairs), partial(merge, program, data, layout), partial(merge, program, data, "together")), layout, "together")


if __name__ == "__main__":
    main()
