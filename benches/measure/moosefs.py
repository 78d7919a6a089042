"""MooseFS with one master and a copy on each host. It has its default options, but gets no higher priority.

With these options, its servers do not sync when a program does. So the slow hosts delay only its network.
"""

from pathlib import Path

from network import Host, own_address
from processes import Word, new_directory, run, shell, start, wait_for

COPIES = 5


def mount(hosts: list[Host] | None = None) -> Path:
    """The master and the mount are on different hosts, like the leader and the mount of keelfs."""
    hosts = hosts or [Host(own_address())] * COPIES
    return mount_on(hosts, clients=[hosts[1]])[0]


def mount_on(hosts: list[Host], clients: list[Host]) -> list[Path]:
    """Each host has a chunk server, and the first has the master too. Returns the mount point of each client."""
    master = hosts[0]
    copies = len(hosts)
    directory = new_directory("moosefs")
    start_master(master, directory / "master")
    points = [start_client(client, directory / f"mnt-{number}", master) for number, client in enumerate(clients)]
    for number, host in enumerate(hosts):
        start_chunk_server(host, directory / f"server-{number}", master.address, 9500 + number)
    run(*clients[0].enter, "mfssetgoal", copies, points[0])
    wait_for(f"{copies} copies in MooseFS", lambda: copies_of_new_file(clients[0], points[0]) == copies)
    return points


def start_client(host: Host, point: Path, master: Host) -> Path:
    point.mkdir()
    command: list[Word] = [*host.enter, "mfsmount", point, "-H", master.address, "-o", "mfsnice=0"]
    wait_for("the master of MooseFS", lambda: run(*command) is not None)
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
