"""What a change is worth: the same load for two builds of the server, in runs that take turns.

    python3 e2e/python/builds.py BEFORE AFTER PAIRS [ARGUMENTS OF perpetuo bench]

Each run has a new server on this disk. The load of both is made by AFTER.
"""

import json
import subprocess
import sys
import tempfile
from functools import partial

from servers import DevServer
from turns import compare


def run(bench: str, binary: str, load: list[str]) -> dict:
    with tempfile.TemporaryDirectory(prefix="perpetuo-builds-") as data, DevServer(binary, data=data) as server:
        command = [bench, "bench", "--address", server.address, "--server-pid", str(server.process.pid), "--json", *load]
        return json.loads(subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout)


def main() -> None:
    if len(sys.argv) < 4 or not sys.argv[3].isdigit():
        sys.exit(__doc__)
    before, after, pairs, *load = sys.argv[1:]
    compare(int(pairs), "after", partial(run, after, after, load), "before", partial(run, after, before, load))


main()
