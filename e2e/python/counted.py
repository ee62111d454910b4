"""What a workflow with an activity asks of the machine, counted and not timed: the same on a slow machine and on a fast one.

    cargo xtask e2e counted

Workflows run one after the other, so that nothing depends on what happens to meet. A change that makes one of these figures larger has to
say why; one that makes it smaller takes the bound down with it. Rows and bytes are counted by `crates/history/tests/shard/costs.rs`.
"""

import json
import pathlib
import re
import subprocess
import sys
import tempfile
import urllib.request
from collections import Counter

from processes import has_huge_pages, resident_bytes, share_for_huge_pages
from servers import DevServer, Wrapped, free_port

WORKFLOWS = 200
CHECKS = "instructions of openraft's checks"
# The instructions are those of the build that is tested, with our assertions and less optimized than a release.
# Their bounds are for a machine so slow that each commit is applied by itself; naps save others some of them (RFD 44).
BOUNDS = {
    "instructions": 1_950_000,
    CHECKS: 2_450_000,
    "instructions with 3,000 dynamic settings": 2_050_000,
    "syncs of the log": 5,
    # A busy machine needs fewer: what is said by then goes together.
    "writes to sockets": 10,
}
# Resident.
SHARD_KB_MAX = 200
# Of the anonymous memory of a new node. Where a machine gives huge pages to all, the allocator's own books get two of them.
OUTSIDE_OF_HEAP_MAX = 0.5
# With assertions openraft checks all its state whenever it looks at any. No release does, and it takes more than all else together:
# in one sum it would hide what the rest grows by.
SELF_CHECK = re.compile(r"fn=(<.* as validit::validate::Validate>::|<validit::)")
SOCKET_WRITE = re.compile(r"(?:sendto|sendmsg|write|writev)\(\d+<(?:TCP|socket)")


def run(server: DevServer, count: int) -> None:
    load = ["--scenario", "one-at-a-time", "--count", str(count), "--warmup", "0s", "--json"]
    done = subprocess.run([server.binary, "bench", "--address", server.address, *load], capture_output=True, text=True, check=True)
    report = json.loads(done.stdout)
    assert report["verified"]["ok"] and report["completed"] == count, report


def sums(profile: pathlib.Path) -> Counter[str]:
    """Of a file of cachegrind: the name of a function is followed by its lines, each with a count."""
    totals, name = Counter(), "instructions"
    for line in profile.read_text().splitlines():
        if line.startswith("fn="):
            name = CHECKS if SELF_CHECK.match(line) else "instructions"
        elif line[:1].isdigit():
            totals[name] += int(line.split()[1])
    return totals


def instructions(binary: str, folder: pathlib.Path, *options: str) -> dict[str, float]:
    """Of the server outside of the kernel. What it takes to start is in both runs."""
    totals = []
    folder.mkdir()
    for count in (WORKFLOWS // 4, WORKFLOWS):
        log, profile = folder / f"valgrind-{count}", folder / f"profile-{count}"
        around = ["valgrind", "--tool=cachegrind", "--cache-sim=no", f"--cachegrind-out-file={profile}", f"--log-file={log}"]
        with Wrapped(binary, str(folder / f"data-{count}"), around, options) as server:
            run(server, count)
        totals.append(sums(profile))
    return {name: (totals[1][name] - totals[0][name]) / (WORKFLOWS - WORKFLOWS // 4) for name in totals[1]}


def instructions_with_settings(binary: str, folder: pathlib.Path) -> dict[str, float]:
    """Every call needs these. The values are for other namespaces, whose names are as long as that of the load."""
    values = [{"value": 1_000_000, "constraints": {"namespace": f"ns-{number:04}"}} for number in range(1000)]
    file = folder / "dynamic.yaml"
    file.write_text(json.dumps({key: values for key in ("limit.blobSize.error", "limit.memoSize.error", "frontend.namespaceRPS")}))
    counted = instructions(binary, folder / "settings", "--dynamic-config-file", str(file), "--log-level", "never")
    return {"instructions with 3,000 dynamic settings": counted["instructions"]}


def metric(port: int, name: str) -> float:
    """The sum over all its series."""
    text = urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics").read().decode()
    found = [float(line.rsplit(" ", 1)[1]) for line in text.splitlines() if re.match(name, line)]
    assert found, f"there is no metric {name}"
    return sum(found)


def calls(binary: str, folder: pathlib.Path) -> dict[str, float]:
    log, port = folder / "strace", free_port()
    around = ["strace", "-D", "-f", "-qq", "-yy", "--seccomp-bpf", "-e", "trace=sendto,sendmsg,write,writev", "-e", "signal=none", "-o", str(log)]
    with Wrapped(binary, str(folder / "data"), around, ("--metrics-port", str(port))) as server:
        run(server, WORKFLOWS // 4)

        def now() -> dict[str, float]:
            return {
                "syncs of the log": metric(port, r'perpetuo_store_fsync_seconds_count\{.*kind="log"'),
                "writes to sockets": len(SOCKET_WRITE.findall(log.read_text())),
            }

        before = now()
        run(server, WORKFLOWS)
        return {name: (value - before[name]) / WORKFLOWS for name, value in now().items()}


def shard_kb(binary: str, folder: pathlib.Path) -> float:
    """What one more takes, on a node that has done the same."""
    few, many, resident = 4, 256, {}
    for shards in (few, many):
        with Wrapped(binary, str(folder / f"shards-{shards}"), [], ("--shards", str(shards))) as server:
            run(server, WORKFLOWS)
            resident[shards] = resident_bytes(server.process.pid)
    return (resident[many] - resident[few]) / (many - few) / 1e3


def check_huge_pages(binary: str, folder: pathlib.Path) -> None:
    """Linux would fill in again what the allocator gives back (RFD 68). A node that asks for them shows that they would be seen."""
    if not has_huge_pages():
        return print("not checked: whether the heap would get huge pages. This machine has none")
    shares = []
    for name, around in (("usual", []), ("asking", ["env", "_RJEM_MALLOC_CONF=thp:always"])):
        with Wrapped(binary, str(folder / name), around) as server:
            run(server, WORKFLOWS)
            shares.append(share_for_huge_pages(server.process.pid))
    usual, asking = shares
    print(f"huge pages may come to {usual:.0%} of the memory, and to {asking:.0%} if they are asked for")
    assert usual <= OUTSIDE_OF_HEAP_MAX < asking


def main() -> None:
    with tempfile.TemporaryDirectory(prefix="perpetuo-counted-") as folder:
        path = pathlib.Path(folder)
        counted = calls(sys.argv[1], path) | instructions(sys.argv[1], path / "plain") | instructions_with_settings(sys.argv[1], path)
        each = shard_kb(sys.argv[1], path)
        check_huge_pages(sys.argv[1], path)
    # A release has no such checks. In the build of the gate they must be found.
    is_release = "--any-build" in sys.argv[2:] and CHECKS not in counted
    bounds = {name: bound for name, bound in BOUNDS.items() if not (is_release and name == CHECKS)}
    too_many = [name for name, bound in bounds.items() if counted[name] > bound]
    for name, bound in bounds.items():
        print(f"for each workflow {counted[name]:,.1f} {name}, at most {bound:,}")
    print(f"for each shard {each:.0f} KB, at most {SHARD_KB_MAX}")
    assert each <= SHARD_KB_MAX, "a shard takes more memory than before"
    assert not too_many, f"more than before: {too_many}"
    # What cannot be counted any more would be below every bound.
    assert all(counted[name] >= 1 for name in bounds), "not every figure was counted"


main()
