"""The part `witness`: two data nodes and a witness, beside three data nodes."""

import os

import tree
from cluster import Cluster
from comparison import rotated
from network import LOOPBACK
from options import Options
from places import only_keelfs
from processes import seconds_of, shell
from programs import JOBS
from table import Table

WITNESSES = {"3 data nodes": 0, "2 and a witness": 1}
# Many names, reads, small syncs, and much data.
CHOSEN = [JOBS[name] for name in ("tar", "grep", "wal", "dd-1m")]


def measure(options: Options) -> None:
    os.environ["SOURCE"] = str(tree.create())
    table = Table("With a witness", "job, s")
    for place in only_keelfs(options.places):
        clusters = {
            title: Cluster(place.program, [LOOPBACK] * 3, witnesses=count) for title, count in WITNESSES.items()
        }
        points = {title: cluster.mount(place.writes_behind) for title, cluster in clusters.items()}
        for run in range(options.runs):
            for title in rotated(list(points), run):
                directory = points[title] / f"run-{run}"
                directory.mkdir()
                for job in CHOSEN:
                    shell(job.setup, directory)
                    table.add(f"{place.title}: {job.title}", title, seconds_of(job.script, directory))
        for cluster in clusters.values():
            cluster.destroy()
    table.show()
