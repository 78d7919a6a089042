"""The part `cas`: counters that are read and swapped through attributes, beside the transactions of etcd."""

import errno
import os
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from cluster import Cluster
from comparison import rotated
from etcd import Etcd, EtcdCounter
from options import Options
from places import only_keelfs
from processes import Failure
from table import Table

INCREMENTS = 800
# The counter of each client.
ROWS = {
    "one client": "a",
    "8 clients, a counter each": "abcdefgh",
    "8 clients, one counter": "aaaaaaaa",
}


class FileCounter:
    def __init__(self, directory: Path, name: str) -> None:
        self.path = directory / name

    def reset(self) -> None:
        self.path.write_text("0")

    def read(self) -> tuple[int, int]:
        version = int(os.getxattr(self.path, "user.keelfs.version"))
        return version, int(self.path.read_bytes())

    def swap(self, version: int, value: int) -> bool:
        try:
            os.setxattr(self.path, "user.keelfs.cas", f"{version}\n{value}".encode())
        except OSError as error:
            if error.errno != errno.EBUSY:
                raise
            return False
        return True


Store = Callable[[str], FileCounter | EtcdCounter]


def measure(options: Options) -> None:
    stores: dict[str, Store] = {}
    clusters: list[Cluster | Etcd] = []
    for place in only_keelfs(options.places):
        cluster = Cluster(place.program)
        directory = cluster.mount(place.writes_behind) / "counters"
        directory.mkdir()
        stores[place.title] = partial(FileCounter, directory)
        clusters.append(cluster)
    etcd = Etcd()
    stores["etcd"] = partial(EtcdCounter, etcd.follower)
    clusters.append(etcd)

    table = Table("Compare-and-swap", "increments/s")
    for run in range(options.runs):
        for row, names in ROWS.items():
            for title in rotated(list(stores), run):
                table.add(row, title, increments_per_second(stores[title], names))
    for started in clusters:
        started.destroy()
    table.show()


def increments_per_second(store: Store, names: str) -> float:
    each = INCREMENTS // len(names)
    for name in names:
        store(name).reset()
    started = time.perf_counter()
    with ThreadPoolExecutor(len(names)) as pool:
        list(pool.map(lambda name: increment(store(name), each), names))
    seconds = time.perf_counter() - started
    for name, clients in Counter(names).items():
        _, value = store(name).read()
        if value != clients * each:
            raise Failure(f"the counter {name} is {value} after {clients * each} increments")
    return INCREMENTS / seconds


def increment(counter: FileCounter | EtcdCounter, times: int) -> None:
    while times:
        version, value = counter.read()
        if counter.swap(version, value + 1):
            times -= 1
