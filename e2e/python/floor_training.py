"""Puts a floor that counts for a profile under the loads of the goals. `cargo xtask bench release-limits` calls it.

    python3 e2e/python/floor_training.py BINARY FLOOR
"""

import sys

from loads import OF_GOALS, bench
from servers import Floor


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    for nodes, load in OF_GOALS.values():
        with Floor(sys.argv[2], nodes) as floor:
            bench(sys.argv[1], floor, ["--warmup", "0s", "--duration", "5s", "--verify-max", "0", *load])
            # What was counted is written at an orderly end. Followers end with their leader.
            floor.processes[-1].terminate()
            for process in floor.processes:
                process.wait(timeout=60)


main()
