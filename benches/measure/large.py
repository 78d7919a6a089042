"""The part `large`: the rate of writing and syncing one large file, beside what the disk and the links allow."""

import shutil
from pathlib import Path

from cluster import Cluster
from network import LINK_BITS_PER_S, LOOPBACK, Host, linked_hosts
from options import Options
from places import only_keelfs
from processes import new_directory, seconds_of
from table import Table

FILE_MIB = 256
WRITE = f"dd if=/dev/zero bs=1M count={FILE_MIB}"


def measure(options: Options) -> None:
    hosts = linked_hosts(5)
    rates = Table("Large files", f"write and sync {FILE_MIB} MiB, MiB/s")
    shares = Table("Large files against the limit of the links", "% of the limit")
    measure_row(options, rates, "5 nodes", [LOOPBACK] * 5)
    measure_row(options, rates, "5 nodes, with keys", [LOOPBACK] * 5, has_keys=True)
    for nodes in (3, 5):
        row = f"{nodes} nodes, links of 1 Gbit/s"
        # The leader sends every byte to each follower. A sync waits only for a majority, so a rate can be higher.
        limit = LINK_BITS_PER_S / 8 / 2**20 / (nodes - 1)
        measure_row(options, rates, row, hosts[:nodes])
        rates.add(row, "limit of the leader's link", limit)
        for place in only_keelfs(options.places):
            shares.add(row, place.title, 100 * rates.median(row, place.title) / limit)
    rates.show()
    shares.show()


def measure_row(options: Options, table: Table, row: str, hosts: list[Host], has_keys: bool = False) -> None:
    for _ in range(options.runs):
        for place in only_keelfs(options.places):
            # A new cluster, so that no node still works on an earlier file.
            cluster = Cluster(place.program, hosts, has_keys)
            point = cluster.mount(place.writes_behind)
            table.add(row, place.title, rate_of_mount(point))
            cluster.destroy()
        table.add(row, "one `dd oflag=dsync` for each node", rate_of_disk(len(hosts)))


def rate_of_mount(point: Path) -> float:
    directory = point / "run"
    directory.mkdir()
    return FILE_MIB / seconds_of(f"{WRITE} of=file conv=fsync", directory)


def rate_of_disk(copies: int) -> float:
    directory = new_directory("disk")
    seconds = seconds_of(f"seq {copies} | xargs -P {copies} -I COPY {WRITE} of=COPY oflag=dsync", directory)
    shutil.rmtree(directory)
    return FILE_MIB / seconds
