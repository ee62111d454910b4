"""What Linux tells of processes of this machine."""

import contextlib
import os
import pathlib
import re
import time
from collections.abc import Iterable

QUIET_SECONDS = 3
QUIET_CORES = 0.1
SETTLING_SECONDS_MAX = 600


def cpu_seconds(pids: Iterable[int]) -> float:
    return sum(seconds_in(pathlib.Path(f"/proc/{pid}/stat").read_text()) for pid in pids)


def exact_cpu_seconds(pids: Iterable[int]) -> float:
    """Not in ticks of 10 ms. The number is that of `clock_getcpuclockid`, which Python lacks."""
    return sum(time.clock_gettime((~pid << 3) | 2) for pid in pids)


def thread_seconds(pid: int, name: str) -> float:
    stats = (stat.read_text() for stat in pathlib.Path(f"/proc/{pid}/task").glob("*/stat"))
    return next(seconds_in(stat) for stat in stats if f"({name})" in stat)


def seconds_in(stat: str) -> float:
    user, system = stat.rsplit(")", 1)[1].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def status_bytes(pid: int, name: str) -> int:
    fields = dict(line.split(":", 1) for line in pathlib.Path(f"/proc/{pid}/status").read_text().splitlines())
    return int(fields[name].split()[0]) * 1024


def resident_bytes(pid: int) -> int:
    return status_bytes(pid, "VmRSS")


def peak_bytes(pid: int) -> int:
    return status_bytes(pid, "VmHWM")


def forget_peak(pid: int) -> None:
    pathlib.Path(f"/proc/{pid}/clear_refs").write_text("5")


def share_for_huge_pages(pid: int) -> float:
    """Of its anonymous memory, that in mappings which Linux may give huge pages."""
    smaps = pathlib.Path(f"/proc/{pid}/smaps").read_text()
    mappings = re.findall(r"^Anonymous: +(\d+).*?^THPeligible:\s+(\d)", smaps, re.MULTILINE | re.DOTALL)
    return sum(int(kb) for kb, is_eligible in mappings if is_eligible == "1") / sum(int(kb) for kb, _ in mappings)


def has_huge_pages() -> bool:
    """Whether this machine gives them to who asks."""
    setting = pathlib.Path("/sys/kernel/mm/transparent_hugepage/enabled")
    return setting.exists() and "[never]" not in setting.read_text()


def io_count(pid: int, name: str) -> int:
    return int(dict(line.split(":") for line in pathlib.Path(f"/proc/{pid}/io").read_text().splitlines())[name])


def reads(pid: int) -> int:
    """Calls of `read` and its like, whether the page cache answers them or the device. Not those of `recv`."""
    return io_count(pid, "syscr")


def written_bytes(path: str) -> int:
    """By all, to the device that has `path`. What Linux counts for a process can be a hundred times as much."""
    device = os.stat(path).st_dev
    return int(pathlib.Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat").read_text().split()[6]) * 512


def state_sizes(folder: str) -> list[int]:
    """Of the sorted files of all nodes in it. They come and go meanwhile."""
    sizes = []
    for file in pathlib.Path(folder).rglob("*.sst"):
        with contextlib.suppress(FileNotFoundError):
            sizes.append(file.stat().st_size)
    return sizes


def state_bytes(folder: str) -> int:
    return sum(state_sizes(folder))


def settle(pids: list[int]) -> tuple[int, float]:
    """Waits until they are quiet. Returns the seconds that this took, and those of their CPU."""
    used = [cpu_seconds(pids)]
    while len(used) <= QUIET_SECONDS or used[-1] - used[-1 - QUIET_SECONDS] > QUIET_CORES * QUIET_SECONDS * len(pids):
        assert len(used) < SETTLING_SECONDS_MAX, "they stay busy without a load"
        time.sleep(1)
        used.append(cpu_seconds(pids))
    return len(used) - 1, used[-1] - used[0]
