"""Three nodes with 64 shards take inputs of 500 KB faster than their disks do; and what small starts feel meanwhile.

    python3 e2e/python/disks.py BINARY [PAIRS [BEFORE [ROW]...]]

    hang   no sync of the third node ends while the load lasts
    state  none of its state, as when that has a disk of its own
    slow   all nodes write their logs, and their other files, at 30 MB a second
    kill   that, and the third node is killed

It takes turns with the build BEFORE, or else with disks that are left alone. Clients ask the first two nodes. It needs `cc`.
"""

import contextlib
import pathlib
import tempfile
import threading
import time
import types
from functools import partial

from copies import new_copy
from large_and_small import FIGURES, SECONDS, large_and_small
from loads import SPREADING_SECONDS
from ops.troubled import Trouble
from servers import Cluster
from turns import tell_rows_of_clusters

# Large starts in flight.
ROWS = {"hang": 8, "state": 8, "slow": 64, "kill": 64}
HANGING = {"hang": "/", "state": "/state"}
MB_PER_SECOND = 30
KILLED_AFTER_SECONDS = 4


def later(stack: contextlib.ExitStack, seconds: float, deed: partial) -> None:
    timer = threading.Timer(seconds, deed)
    timer.start()
    stack.callback(timer.join)


def run(binary: str, row: str, server: str, is_troubled: bool) -> dict:
    with contextlib.ExitStack() as stack:
        trouble = Trouble(pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="perpetuo-disks-"))))
        cluster = stack.enter_context(Cluster(new_copy(server), 3, trouble.environment, ("--shards", "64", "--log-level", "error")))
        asked = types.SimpleNamespace(addresses=cluster.addresses[:2], pids=cluster.pids[:2])
        time.sleep(SPREADING_SECONDS)
        elected = cluster.terms()
        if is_troubled:
            if row in HANGING:
                trouble.suffer(Trouble.HANGS, pid=cluster.pid(3), place=HANGING[row])
            else:
                trouble.suffer(1, mb_per_second=MB_PER_SECOND)
            later(stack, SECONDS, partial(trouble.suffer, 0))
        if row == "kill":
            later(stack, KILLED_AFTER_SECONDS, partial(cluster.kill, 3))
        return dict(large_and_small(binary, asked, ROWS[row]), terms=cluster.terms() - elected)


if __name__ == "__main__":
    tell_rows_of_clusters(__doc__, list(ROWS), run, "well", FIGURES)
