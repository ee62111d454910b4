"""Cuts the power while workflows are started and signalled: what was acknowledged before is there afterwards.

The node's data lies on an ext4 of its own, whose device is a file on an XFS. That file is copied by reflink, which takes
an instant: the copy is what a disk holds when the power fails then. A node is started on each copy.

Then a device refuses a write. The node ends, and is started again on a page cache that has what the device lacks.
At last the calls of a start are traced: it syncs the directories that lead to its data.

    unshare --mount python3 e2e/python/power.py BINARY
"""

import asyncio
import contextlib
import fcntl
import os
import pathlib
import re
import struct
import subprocess
import sys
import tempfile
from collections.abc import Iterator

from temporalio.api.enums.v1 import EventType
from temporalio.client import Client
from temporalio.service import RPCError, RPCStatusCode

from servers import DevServer, Wrapped

# linux/fs.h
FICLONE, FIBMAP = 0x40049409, 1
BLOCK_BYTES = 4096
SMALL_DEVICE_BYTES = 256 << 20
# Of the log of a new node: beyond what it has written, and within a large start.
BAD_BLOCK = 64
EXIT_OF_STORAGE = 74
USERS, CUTS = 16, 5
# A checkpoint of the state lies between two cuts, now and then.
PAUSE = 2.5
SIGNALS = 8

# By workflow: its run, and how many signals it has got at least.
Promises = dict[str, tuple[str, int]]


@contextlib.contextmanager
def mounted(source: pathlib.Path | str, folder: pathlib.Path, how: tuple[str, ...] = ("-o", "loop")) -> Iterator[pathlib.Path]:
    folder.mkdir()
    subprocess.run(["mount", *how, str(source), str(folder)], check=True)
    try:
        yield folder
    finally:
        subprocess.run(["umount", str(folder)], check=True)


def make(kind: str, image: pathlib.Path, size: int, *options: str) -> pathlib.Path:
    with open(image, "wb") as file:
        file.truncate(size)
    subprocess.run([f"mkfs.{kind}", "-q", *options, str(image)], check=True)
    return image


def cut(device: pathlib.Path, copy: pathlib.Path) -> None:
    with open(device, "rb") as source, open(copy, "wb") as target:
        fcntl.ioctl(target.fileno(), FICLONE, source.fileno())


async def use(client: Client, user: int, promises: Promises) -> None:
    for turn in range(1_000_000):
        handle = await client.start_workflow("Nobody", id=f"{user}-{turn}", task_queue="nobody")
        for signals in range(SIGNALS):
            promises[handle.id] = (handle.result_run_id, signals)
            await handle.signal("more", signals)


async def kept(client: Client, workflow_id: str, run_id: str, signals: int) -> bool:
    try:
        history = await client.get_workflow_handle(workflow_id, run_id=run_id).fetch_history()
    except RPCError as error:
        assert error.status == RPCStatusCode.NOT_FOUND, error
        return False
    kinds = [event.event_type for event in history.events]
    return kinds.count(EventType.EVENT_TYPE_WORKFLOW_EXECUTION_SIGNALED) >= signals


async def check(binary: str, data: pathlib.Path, promises: Promises) -> None:
    with DevServer(binary, data=str(data)) as server:
        client = await Client.connect(server.address)
        found = await asyncio.gather(*(kept(client, id, *promise) for id, promise in promises.items()))
        missing = [id for id, is_kept in zip(promises, found) if not is_kept]
        assert not missing, f"acknowledged, and lost: {len(missing)} of {len(promises)}, as {missing[:5]}"
        await client.start_workflow("Nobody", id="afterwards", task_queue="nobody")


async def cut_under_load(binary: str, device: pathlib.Path, disk: pathlib.Path) -> list[tuple[pathlib.Path, Promises]]:
    """Copies of the device, each with what was promised before it was made."""
    cuts: list[tuple[pathlib.Path, Promises]] = []
    with DevServer(binary, data=str(disk / "data")) as server:
        client = await Client.connect(server.address)
        promises: Promises = {}
        users = [asyncio.create_task(use(client, user, promises)) for user in range(USERS)]
        for number in range(CUTS):
            await asyncio.sleep(PAUSE)
            copy, promised = device.with_name(f"cut-{number}.img"), dict(promises)
            cut(device, copy)
            cuts.append((copy, promised))
        for user in users:
            user.cancel()
        ended = await asyncio.gather(*users, return_exceptions=True)
        assert all(isinstance(end, asyncio.CancelledError) for end in ended), ended
    return cuts


@contextlib.contextmanager
def bad_block(device: pathlib.Path, file: pathlib.Path, number: int) -> Iterator[None]:
    """That block of the file, which has zeros, cannot be written: it is the one hole of the device, and there is no room to fill it."""
    with open(file, "rb") as opened:
        assert os.pread(opened.fileno(), BLOCK_BYTES, number * BLOCK_BYTES) == bytes(BLOCK_BYTES)
        (block,) = struct.unpack("i", fcntl.ioctl(opened, FIBMAP, struct.pack("i", number)))
    ballast = device.with_name("ballast")
    subprocess.run(["fallocate", "--length", str(SMALL_DEVICE_BYTES), device], check=True)
    subprocess.run(["fallocate", "--punch-hole", "--offset", str(block * BLOCK_BYTES), "--length", str(BLOCK_BYTES), device], check=True)
    room = os.statvfs(device)
    subprocess.run(["fallocate", "--length", str(room.f_bfree * room.f_frsize), ballast], check=True)
    yield
    ballast.unlink()


async def go_on_after_a_failed_sync(binary: str, device: pathlib.Path, data: pathlib.Path) -> Promises:
    with DevServer(binary, data=str(data)) as server:
        client = await Client.connect(server.address)
        before = await client.start_workflow("Nobody", id="before", task_queue="nobody")
        with bad_block(device, min((data / "wal").glob("*.wal")), BAD_BLOCK):
            noise = os.urandom((BAD_BLOCK + 8) * BLOCK_BYTES)
            doomed = asyncio.create_task(client.start_workflow("Nobody", noise, id="doomed", task_queue="nobody"))
            assert await asyncio.to_thread(server.process.wait, 30) == EXIT_OF_STORAGE
            assert doomed.cancel() or doomed.exception(), "acknowledged, though its sync has failed"
        server.start()
        client = await Client.connect(server.address)
        after = await client.start_workflow("Nobody", id="after", task_queue="nobody")
        server.kill()
    return {handle.id: (handle.result_run_id, 0) for handle in (before, after)}


async def failed_sync(binary: str, folder: pathlib.Path) -> None:
    with mounted("tmpfs", folder / "memory", ("-t", "tmpfs", "-o", f"size={SMALL_DEVICE_BYTES + BLOCK_BYTES}")) as memory:
        # Tables that are zeroed later would make more holes.
        device = make("ext4", memory / "disk.img", SMALL_DEVICE_BYTES, "-b", str(BLOCK_BYTES), "-E", "lazy_itable_init=0")
        with mounted(device, folder / "failing") as disk:
            promised = await go_on_after_a_failed_sync(binary, device, disk / "data")
        with mounted(device, folder / "without-cache") as disk:
            await check(binary, disk / "data", promised)
    print("a failed sync, a start, and the end of the page cache: all there", flush=True)


async def synced_above(binary: str, data: pathlib.Path, log: pathlib.Path) -> set[pathlib.Path]:
    """Those of the directories above the data that a node has synced when it acknowledges a workflow."""
    traced = ["strace", "-D", "-f", "-qq", "-y", "-e", "trace=fsync", "-o", str(log)]
    # Though it is root, it is to heed the modes of files.
    modest = ["setpriv", "--bounding-set", "-dac_override,-dac_read_search"]
    with Wrapped(binary, str(data), [*traced, *modest]) as server:
        client = await Client.connect(server.address)
        await client.start_workflow("Nobody", id=log.name, task_queue="nobody")
        return set(map(pathlib.Path, re.findall(r"fsync\(\d+<([^>]+)>", log.read_text()))) & set(data.parents)


async def way_to_the_data(binary: str, folder: pathlib.Path) -> None:
    with mounted("tmpfs", folder / "top", ("-t", "tmpfs")) as top:
        homes, home = top / "homes", top / "homes/home"
        for start in ("making", "finding"):
            synced = await synced_above(binary, home / "data", folder / start)
            assert synced == {home, homes, top}, (start, synced)
        homes.chmod(0o111)
        synced = await synced_above(binary, home / "data", folder / "unreadable")
        assert synced == {home}, synced
    print("the way to the data is synced, to the top of its file system or as far as it can be read", flush=True)


async def main(binary: str) -> None:
    with tempfile.TemporaryDirectory(prefix="perpetuo-power-") as scratch:
        folder = pathlib.Path(scratch).resolve()
        with mounted(make("xfs", folder / "shelf.img", 2 << 30), folder / "shelf") as shelf:
            device = make("ext4", shelf / "disk.img", 512 << 20)
            with mounted(device, folder / "disk") as disk:
                cuts = await cut_under_load(binary, device, disk)
            for number, (copy, promised) in enumerate(cuts):
                with mounted(copy, folder / f"after-{number}") as after:
                    await check(binary, after / "data", promised)
                print(f"power cut {number + 1}: {len(promised)} workflows, all there", flush=True)
        await failed_sync(binary, folder)
        await way_to_the_data(binary, folder)


asyncio.run(main(sys.argv[1]))
