"""The part `rest`: what one of three nodes writes to its disk while their three mounts are idle."""

import time
from pathlib import Path

from cluster import Cluster
from network import LOOPBACK
from options import Options
from places import only_keelfs
from processes import new_directory, run, start, wait_for
from table import Table

# Until the writes of the setup have reached the disk.
SETTLING_S = 45
# An idle mount renews its session once in this time.
RUN_S = 120
SECTOR_BYTES = 512


def measure(options: Options) -> None:
    columns = {place.program: place.title for place in reversed(only_keelfs(options.places))}
    devices = {title: start_idle_cluster(program) for program, title in columns.items()}
    time.sleep(SETTLING_S)
    table = Table("At rest", "one node")
    for _ in range(options.runs):
        before = {title: counters(device) for title, device in devices.items()}
        time.sleep(RUN_S)
        for title, device in devices.items():
            written, flushes = (now - then for then, now in zip(before[title], counters(device), strict=True))
            table.add("flushes a minute", title, flushes * 60 / RUN_S)
            table.add("MB a day", title, written * 86_400 / RUN_S / 1e6)
    table.show()


def start_idle_cluster(program: str) -> str:
    """Returns the name of the first node's device. The end of the namespace stops the cluster."""
    disk = new_directory("disk")
    run("truncate", "--size=4G", disk / "image")
    run("mkfs.ext4", "-q", "-E", "lazy_itable_init=0,lazy_journal_init=0", disk / "image")
    run("mount", "-o", "loop", disk / "image", disk)
    cluster = Cluster(program, [LOOPBACK] * 3, disks={1: disk})
    for node, address in cluster.addresses.items():
        point = new_directory("mount")
        start(cluster.directory / f"mount-{node}.log", program, "mount", address, point, "-o", "nosharecache")
        wait_for("the mount of keelfs", point.is_mount)
        (point / str(node)).write_text("text")
    return Path(run("findmnt", "--noheadings", "--output=SOURCE", disk).strip()).name


def counters(device: str) -> tuple[int, int]:
    """The bytes written and the flushes: see block/stat in the kernel's documentation."""
    fields = Path(f"/sys/block/{device}/stat").read_text().split()
    return int(fields[6]) * SECTOR_BYTES, int(fields[15])
