"""What the first list pays for rows of the index that nobody has looked at, with two builds of the server.

    python3 e2e/python/first_list.py BEFORE AFTER PAIRS

Each list is a page of 10 over HTTP, on a new node that has just done nearly as many workflows as a head holds. The load is made by AFTER.
"""

import sys
import time
import urllib.request
from functools import partial
from operator import itemgetter

from loads import bench, new_node
from servers import free_port
from turns import take_turns, tell

LOAD = ["-c", "100", "--warmup", "0s", "--count", "4000", "--verify-max", "0"]
# Whether there was a list before the load, and the seconds between the load and the list that counts.
CASES = {"at once": (False, 0), "after a second": (False, 1), "at once, listed before": (True, 0)}


def list_ms(port: int) -> float:
    begun = time.perf_counter()
    urllib.request.urlopen(f"http://127.0.0.1:{port}/api/v1/namespaces/default/workflows?pageSize=10").read()
    return (time.perf_counter() - begun) * 1e3


def run(binary: str, server: str, was_listed: bool, pause: float) -> dict:
    port = free_port()
    with new_node(server, "--http-port", str(port)) as node:
        # What a first call of any kind costs is not to be measured.
        urllib.request.urlopen(f"http://127.0.0.1:{port}/api/v1/namespaces/default").read()
        if was_listed:
            list_ms(port)
        bench(binary, node, LOAD)
        time.sleep(pause)
        return {"first list, ms": list_ms(port), "the next, ms": list_ms(port)}


def main() -> None:
    if len(sys.argv) != 4 or not sys.argv[3].isdigit():
        sys.exit(__doc__)
    before, after, pairs = sys.argv[1:]
    for name, case in CASES.items():
        runs = take_turns(int(pairs), partial(run, after, after, *case), partial(run, after, before, *case))
        tell(runs, name, "before", {figure: itemgetter(figure) for figure in runs[0][0]})


main()
