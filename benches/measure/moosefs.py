"""MooseFS with one master and five copies. It has its default options, except that it gets no higher priority."""

from network import own_address
from processes import new_directory, run, shell, start, wait_for

COPIES = 5


def mount():
    directory = new_directory("moosefs")
    address = own_address()
    point = directory / "mnt"
    point.mkdir()
    start_master(directory / "master")
    wait_for("the master of MooseFS", lambda: run("mfsmount", point, "-H", address, "-o", "mfsnice=0") is not None)
    for number in range(COPIES):
        start_chunk_server(directory / f"server-{number}", address, 9500 + number)
    run("mfssetgoal", COPIES, point)
    wait_for(f"{COPIES} copies in MooseFS", lambda: copies_of_new_file(point) == COPIES)
    return point


def start_master(data):
    data.mkdir()
    (data / "metadata.mfs").write_text("MFSM NEW")
    (data / "exports").write_text("* / rw,admin,maproot=0\n")
    start_server("mfsmaster", data, EXPORTS_FILENAME=data / "exports")


def start_chunk_server(data, master, port):
    (data / "disk").mkdir(parents=True)
    (data / "disks").write_text(f"{data}/disk\n")
    start_server("mfschunkserver", data, HDD_CONF_FILENAME=data / "disks", MASTER_HOST=master, CSSERV_LISTEN_PORT=port)


def start_server(program, data, **settings):
    settings.update(DATA_PATH=data, NICE_LEVEL=0, WORKING_USER="root", WORKING_GROUP="root")
    (data / "settings").write_text("".join(f"{name} = {value}\n" for name, value in settings.items()))
    start(f"{data}.log", program, "-f", "-c", data / "settings")


def copies_of_new_file(point):
    """MooseFS writes fewer copies until all servers have registered."""
    shell("rm -f probe; echo >probe; sync probe", point)
    return run("mfsfileinfo", point / "probe").count("status:VALID")
