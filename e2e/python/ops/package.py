"""The Debian package on a bare Debian, installed by the very commands of the documentation.

    PYTHONPATH=e2e/python python3 e2e/python/ops/package.py ROOT DIST

ROOT is a Debian made by debootstrap, DIST the folder with the package.
"""

import sys
import time

from debian import Debian
from documents import commands

# Of ten; systemd calls everything below 5 fine.
EXPOSURE_MAX = 2.0


def main() -> None:
    root, dist = sys.argv[1:]
    with Debian(root, dist) as machine:
        for script in commands("docs/operations/install.md", "## Debian package"):
            print(machine.run(f"cd /shared\n{script}"), flush=True)
        healthy(machine)
        looks(machine)
        killed(machine)
        stopped(machine)
        upgraded(machine)
        removed(machine)
    print("package: installed, killed, stopped, upgraded, removed", flush=True)


def property_of(machine: Debian, name: str) -> str:
    return machine.run(f"systemctl show perpetuo --value -p {name}").strip()


def healthy(machine: Debian) -> None:
    """A service that is up has leaders for all its shards."""
    assert "healthy" in machine.run("perpetuo cluster status")


def looks(machine: Debian) -> None:
    """What the package brings besides the service."""
    assert machine.run("zcat /usr/share/man/man1/perpetuo-cluster-status.1.gz").startswith(".")
    machine.run("source /usr/share/bash-completion/completions/perpetuo; complete -p perpetuo")
    machine.run("test -s /usr/share/doc/perpetuo/THIRD-PARTY-NOTICES -a -s /usr/share/doc/perpetuo/copyright")
    assert machine.run("stat -c '%U %a' /var/lib/perpetuo /etc/perpetuo").split() == ["perpetuo", "700", "root", "750"]
    complaints = machine.run("systemd-analyze verify --man=no /lib/systemd/system/perpetuo.service")
    assert not complaints, complaints
    exposure = machine.run("systemd-analyze security --no-pager perpetuo | tail -n 1")
    print(exposure, flush=True)
    assert float(exposure.split(":")[1].split()[0]) <= EXPOSURE_MAX, exposure


def killed(machine: Debian) -> None:
    """It comes back by itself, with its data."""
    before = property_of(machine, "MainPID")
    machine.run("kill -KILL $(systemctl show perpetuo --value -p MainPID)")
    for _ in range(300):
        # In one look: the killed one is active until systemd notices, and then there is no process for a moment.
        service = dict(line.split("=") for line in machine.run("systemctl show perpetuo -p ActiveState,MainPID,NRestarts").split())
        if service["ActiveState"] == "active" and service["MainPID"] != before:
            break
        time.sleep(0.1)
    assert (service["ActiveState"], service["NRestarts"]) == ("active", "1"), service
    machine.run("perpetuo bench --count 10")


def stopped(machine: Debian) -> None:
    """It drains, and ends well."""
    machine.run("systemctl stop perpetuo")
    assert property_of(machine, "Result") == "success"
    assert property_of(machine, "ExecMainStatus") == "0"
    machine.run("systemctl start perpetuo")
    healthy(machine)


def upgraded(machine: Debian) -> None:
    before = property_of(machine, "MainPID")
    machine.run("apt-get install -y --reinstall /shared/perpetuo_*.deb")
    assert property_of(machine, "MainPID") not in (before, "0")
    healthy(machine)


def removed(machine: Debian) -> None:
    machine.run("apt-get remove -y perpetuo")
    assert property_of(machine, "ActiveState") == "inactive"
    machine.run("test -d /var/lib/perpetuo/wal -a -f /etc/perpetuo/perpetuo.toml -a ! -e /usr/bin/perpetuo")
    machine.run("apt-get purge -y perpetuo")
    wants = "/etc/systemd/system/multi-user.target.wants/perpetuo.service"
    machine.run(f"test ! -e /var/lib/perpetuo -a ! -e /etc/perpetuo -a ! -e {wants}")


main()
