"""The file systems that are compared. Each is a column of the tables, and has servers of its own."""

from dataclasses import dataclass
from typing import Callable

import glusterfs
import moosefs
from cluster import Cluster


@dataclass
class Keelfs:
    title: str
    program: str
    writes_behind: bool

    def mount(self):
        return Cluster(self.program).mount(self.writes_behind)


@dataclass
class Peer:
    title: str
    mount: Callable


def known(program, against):
    places = {
        "default": Keelfs("default", program, writes_behind=False),
        "write-behind": Keelfs("`write-behind`", program, writes_behind=True),
    }
    if against:
        places["against-default"] = Keelfs("against: default", against, writes_behind=False)
        places["against-write-behind"] = Keelfs("against: `write-behind`", against, writes_behind=True)
    places["moosefs"] = Peer("MooseFS", moosefs.mount)
    places["glusterfs"] = Peer("GlusterFS", glusterfs.mount)
    return places


def only_keelfs(places):
    return [place for place in places if isinstance(place, Keelfs)]
