"""The file systems that are compared. Each is a column of the tables, and has servers of its own."""

from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import glusterfs
import moosefs
import slow
from cluster import Cluster
from processes import new_directory


@dataclass
class Keelfs:
    title: str
    program: str
    writes_behind: bool
    is_slow: bool = False

    def mount(self) -> Path:
        cluster = Cluster(self.program, slow.hosts()) if self.is_slow else Cluster(self.program)
        return cluster.mount(self.writes_behind)


@dataclass
class Peer:
    title: str
    mount: Callable[[], Path]
    is_slow: bool = False


class LocalDisk:
    title = "local disk"
    is_slow = False

    def mount(self) -> Path:
        return new_directory("local")


Place = Keelfs | Peer | LocalDisk
MOOSEFS = Peer("MooseFS", moosefs.mount)


def known(program: str, against: str) -> dict[str, Place]:
    places: dict[str, Place] = {
        "default": Keelfs("default", program, writes_behind=False),
        "write-behind": Keelfs("`write-behind`", program, writes_behind=True),
    }
    if against:
        places["against-default"] = Keelfs("against: default", against, writes_behind=False)
        places["against-write-behind"] = Keelfs("against: `write-behind`", against, writes_behind=True)
    places["moosefs"] = MOOSEFS
    places["glusterfs"] = Peer("GlusterFS", glusterfs.mount)
    places["local"] = LocalDisk()
    places["slow-write-behind"] = Keelfs("slow `write-behind`", program, writes_behind=True, is_slow=True)
    if against:
        places["against-slow-write-behind"] = Keelfs(
            "against: slow `write-behind`", against, writes_behind=True, is_slow=True
        )
    places["slow-moosefs"] = Peer("slow MooseFS", lambda: moosefs.mount(slow.hosts()), is_slow=True)
    return places


def is_in_part(place: Place, part: str) -> bool:
    if isinstance(place, LocalDisk):
        return part in ("machine", "services")
    if place.is_slow:
        return part in ("machine", "programs", "services")
    if part == "distance":
        return isinstance(place, Keelfs) or place is MOOSEFS
    return True


def only_keelfs(places: list[Place]) -> list[Keelfs]:
    return [place for place in places if isinstance(place, Keelfs)]
