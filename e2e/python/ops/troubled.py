"""Nodes on their own, each with a trouble that is real to it: no room, few file handles, a slow disk, a clock put
forward, a certificate that is about to expire, nobody to form a majority with, an archive that is lost."""

import os
import pathlib
import resource
import subprocess

from servers import free_port, wait_for_port

# Makes a small file system that only this process sees, and that is gone with it.
ON_A_SMALL_DISK = 'mkdir -p "$0" && mount -t tmpfs -o size=256m tmpfs "$0" && exec "$@"'


class Lone:
    """`perpetuo server run` with nobody beside it."""

    def __init__(
        self,
        binary: str,
        folder: pathlib.Path,
        prefix: tuple[str, ...] = (),
        environment: dict[str, str] | None = None,
        **settings: str,
    ) -> None:
        self.data = folder / "data"
        self.port, metrics, self.peer = free_port(), free_port(), free_port()
        self.address, self.metrics = f"localhost:{self.port}", f"127.0.0.1:{metrics}"
        members = f"1=127.0.0.1:{self.peer}"
        defaults = {
            "node.id": "1",
            "node.data-dir": str(self.data),
            "cluster.members": members,
            "cluster.shards": "1",
            "listen.grpc": f"127.0.0.1:{self.port}",
            "listen.admin": "",
            "listen.metrics": self.metrics,
        }
        given = {key.replace("__", ".").replace("_", "-"): value for key, value in settings.items()}
        argv = [*prefix, binary, "server", "run"] + [f"--{key}={value}" for key, value in (defaults | given).items()]
        folder.mkdir(exist_ok=True)
        with open(folder / "log", "wb") as log:
            self.process = subprocess.Popen(argv, stdout=log, stderr=log, env=os.environ | (environment or {}))
        wait_for_port(metrics, self.process)

    def serving(self) -> None:
        wait_for_port(self.port, self.process)

    def stop(self) -> None:
        self.process.kill()
        self.process.wait(timeout=20)


class Tight(Lone):
    """Has a certificate for one day and a small disk, which others fill."""

    def __init__(self, binary: str, folder: pathlib.Path) -> None:
        certs = folder / "certs"
        subprocess.run(
            [binary, "cluster", "certs", "create", "--dir", certs, "--node", "n=localhost", "--days", "1"],
            check=True,
            stdout=subprocess.DEVNULL,
        )
        self.ca = (certs / "ca.crt").read_bytes()
        self.disk = folder / "disk"
        alone = (
            "unshare",
            "--mount",
            *(["--map-root-user"] if os.geteuid() else []),
            "sh",
            "-c",
            ON_A_SMALL_DISK,
            str(self.disk),
        )
        tls = {"tls__frontend__cert": str(certs / "n.crt"), "tls__frontend__key": str(certs / "n.key")}
        super().__init__(binary, folder, alone, node__data_dir=str(self.disk / "data"), **tls)

    def fill(self) -> None:
        """Leaves an eighth of the disk."""
        disk = f"/proc/{self.process.pid}/root{self.disk}"
        space = os.statvfs(disk)
        with open(f"{disk}/somebody-elses", "wb") as file:
            file.write(bytes((space.f_bavail - space.f_blocks // 8) * space.f_frsize))

    def leave_no_handles(self) -> None:
        """Leaves an eighth of what is open."""
        open_now = len(os.listdir(f"/proc/{self.process.pid}/fd"))
        _, hard = resource.prlimit(self.process.pid, resource.RLIMIT_NOFILE)
        resource.prlimit(self.process.pid, resource.RLIMIT_NOFILE, (open_now * 8 // 7, hard))


class Trouble:
    """The disk of processes that are started with `environment` can become slow, and their clock can be put forward."""

    HANGS = -1

    def __init__(self, folder: pathlib.Path) -> None:
        self.file, library = folder / "trouble", folder / "trouble.so"
        subprocess.run(
            ["cc", "-shared", "-fPIC", "-O1", "-o", library, pathlib.Path(__file__).with_name("trouble.c")], check=True
        )
        self.environment = {"LD_PRELOAD": str(library), "TROUBLE": str(self.file)}
        self.suffer(0)

    def suffer(self, sync_ms: int, *, mb_per_second: int = 0, ahead_seconds: int = 0, pid: int = 0, place: str = "/") -> None:
        self.file.write_text(f"{sync_ms} {mb_per_second} {ahead_seconds} {pid} {place}\n")


class Slow(Lone):
    """Has a `trouble`."""

    def __init__(self, binary: str, folder: pathlib.Path) -> None:
        folder.mkdir()
        self.trouble = Trouble(folder)
        super().__init__(binary, folder, environment=self.trouble.environment)


class Forsaken(Lone):
    """Keeps closed workflows for a second, and has an archive that can be lost."""

    def __init__(self, binary: str, folder: pathlib.Path) -> None:
        self.archive = folder / "archive"
        self.archive.mkdir(parents=True)
        super().__init__(
            binary,
            folder,
            archive__locations=f"file://{self.archive}",
            cluster__namespace_retention="1s",
        )

    def lose_archive(self) -> None:
        """Somebody puts a file in its place."""
        self.archive.rename(self.archive.with_suffix(".lost"))
        self.archive.write_text("")


class Lonely(Lone):
    """One of three that never meets the others."""

    def __init__(self, binary: str, folder: pathlib.Path) -> None:
        own, others = free_port(), [free_port(), free_port()]
        members = ",".join(f"{node + 1}=127.0.0.1:{port}" for node, port in enumerate([own, *others]))
        super().__init__(binary, folder, cluster__members=members)
