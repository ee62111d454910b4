"""Where our server is compared with another program, it runs from a new file each time, and often on a new copy of a store.

Two files with the same bytes can differ by some per cent of CPU pair after pair, probably by where in memory the kernel keeps them. That would
pass for a result; with new copies it is noise.
"""

import contextlib
import os
import shutil
import tempfile
from collections.abc import Iterator

# They stay for a while, or the next one would get the memory of the last.
KEPT_MAX = 16
kept: list[tempfile.TemporaryDirectory] = []


def new_copy(program: str) -> str:
    if len(kept) == KEPT_MAX:
        kept.pop(0).cleanup()
    kept.append(tempfile.TemporaryDirectory(prefix="perpetuo-copy-"))
    copy = shutil.copy(shutil.which(program) or program, kept[-1].name)
    # Or it is written while the server waits for the same disk.
    with open(copy, "rb") as file:
        os.fsync(file.fileno())
    return copy


@contextlib.contextmanager
def copy_of(store: str) -> Iterator[str]:
    """Of the data directory of a node that does not run. Its sorted files never change, and are shared."""

    def copy(source: str, target: str) -> None:
        (os.link if source.endswith(".sst") else shutil.copy2)(source, target)

    with tempfile.TemporaryDirectory(prefix="perpetuo-store-") as folder:
        data = shutil.copytree(store, f"{folder}/data", copy_function=copy)
        os.sync()
        yield data
