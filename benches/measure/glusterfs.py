"""GlusterFS with five replicated bricks, and its default options."""

from pathlib import Path

from network import own_address
from processes import Word, new_directory, run, shell, start, wait_for

COPIES = 5


def mount() -> Path:
    directory = new_directory("glusterfs")
    address = own_address()
    bricks = [directory / f"brick-{number}" for number in range(COPIES)]
    point = directory / "mnt"
    point.mkdir()
    start_daemon(directory)
    volume("create", "measured", "replica", COPIES, *(f"{address}:{brick}" for brick in bricks), "force")
    volume("start", "measured")
    start(directory / "mount.log", "glusterfs", "-N", "--log-file=-", "-s", address, "--volfile-id=measured", point)
    wait_for("the mount of GlusterFS", point.is_mount)
    wait_for(f"{COPIES} copies in GlusterFS", lambda: reaches_all_bricks(point, bricks))
    return point


def start_daemon(directory: Path) -> None:
    # GlusterFS keeps its settings and logs there. It must neither read this machine's, nor leave any.
    run("mount", "-t", "tmpfs", "settings", "/var/lib")
    run("mount", "-t", "tmpfs", "logs", "/var/log")
    Path("/var/log/glusterfs").mkdir()
    start(directory / "glusterd.log", "glusterd", "-N", "--log-file=-")
    wait_for("glusterd", lambda: run("gluster", "pool", "list"))


def volume(*words: Word) -> None:
    run("gluster", "--mode=script", "volume", *words)


def reaches_all_bricks(point: Path, bricks: list[Path]) -> bool:
    shell("rm -f probe; echo >probe; sync probe", point)
    return all((brick / "probe").exists() for brick in bricks)
