"""MooseFS with one master and five copies. It has its default options, except that it gets no higher priority.

With these options, its servers do not sync when a program does. So the slow hosts delay only its network.
"""

from pathlib import Path

from network import Host, own_address
from processes import Word, new_directory, run, shell, start, wait_for

COPIES = 5


def mount(hosts: list[Host] | None = None) -> Path:
    """Each host has a chunk server.

    The master and the mount are on different hosts, like the leader and the mount of keelfs.
    """
    hosts = hosts or [Host(own_address())] * COPIES
    master, client = hosts[:2]
    directory = new_directory("moosefs")
    point = directory / "mnt"
    point.mkdir()
    start_master(master, directory / "master")
    command: list[Word] = [*client.enter, "mfsmount", point, "-H", master.address, "-o", "mfsnice=0"]
    wait_for("the master of MooseFS", lambda: run(*command) is not None)
    for number, host in enumerate(hosts):
        start_chunk_server(host, directory / f"server-{number}", master.address, 9500 + number)
    run(*client.enter, "mfssetgoal", COPIES, point)
    wait_for(f"{COPIES} copies in MooseFS", lambda: copies_of_new_file(client, point) == COPIES)
    return point


def start_master(host: Host, data: Path) -> None:
    data.mkdir()
    (data / "metadata.mfs").write_text("MFSM NEW")
    (data / "exports").write_text("* / rw,admin,maproot=0\n")
    start_server(host, "mfsmaster", data, EXPORTS_FILENAME=data / "exports")


def start_chunk_server(host: Host, data: Path, master: str, port: int) -> None:
    (data / "disk").mkdir(parents=True)
    (data / "disks").write_text(f"{data}/disk\n")
    start_server(
        host, "mfschunkserver", data, HDD_CONF_FILENAME=data / "disks", MASTER_HOST=master, CSSERV_LISTEN_PORT=port
    )


def start_server(host: Host, program: str, data: Path, **settings: Word) -> None:
    settings.update(DATA_PATH=data, NICE_LEVEL=0, WORKING_USER="root", WORKING_GROUP="root")
    (data / "settings").write_text("".join(f"{name} = {value}\n" for name, value in settings.items()))
    start(f"{data}.log", *host.enter, *host.disk, program, "-f", "-c", data / "settings")


def copies_of_new_file(client: Host, point: Path) -> int:
    """MooseFS writes fewer copies until all servers have registered."""
    shell("rm -f probe; echo >probe; sync probe", point)
    return run(*client.enter, "mfsfileinfo", point / "probe").count("status:VALID")
