"""What Linux tells of processes of this machine."""

import os
import pathlib
import time
from collections.abc import Iterable

QUIET_SECONDS = 3
QUIET_CORES = 0.1
SETTLING_SECONDS_MAX = 600


def cpu_seconds(pids: Iterable[int]) -> float:
    return sum(seconds_in(pathlib.Path(f"/proc/{pid}/stat").read_text()) for pid in pids)


def thread_seconds(pid: int, name: str) -> float:
    stats = (stat.read_text() for stat in pathlib.Path(f"/proc/{pid}/task").glob("*/stat"))
    return next(seconds_in(stat) for stat in stats if f"({name})" in stat)


def seconds_in(stat: str) -> float:
    user, system = stat.rsplit(")", 1)[1].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def field(pid: int, file: str, name: str) -> int:
    fields = dict(line.split(":", 1) for line in pathlib.Path(f"/proc/{pid}/{file}").read_text().splitlines())
    return int(fields[name].split()[0])


def resident_bytes(pid: int) -> int:
    return field(pid, "status", "VmRSS") * 1024


def peak_bytes(pid: int) -> int:
    return field(pid, "status", "VmHWM") * 1024


def written_bytes(pid: int) -> int:
    return field(pid, "io", "write_bytes")


def settle(pids: list[int]) -> tuple[int, float]:
    """Waits until they are quiet. Returns the seconds that this took, and those of their CPU."""
    used = [cpu_seconds(pids)]
    while len(used) <= QUIET_SECONDS or used[-1] - used[-1 - QUIET_SECONDS] > QUIET_CORES * QUIET_SECONDS * len(pids):
        assert len(used) < SETTLING_SECONDS_MAX, "they stay busy without a load"
        time.sleep(1)
        used.append(cpu_seconds(pids))
    return len(used) - 1, used[-1] - used[0]
