"""The part `services`: how long servers take for a fixed amount of work.

A job runs in all places before the next one. Each place has one directory, its site, which keeps the files for all
runs.
"""

import os
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import comparison
import nodejs
import postgres
import tree
import web
from options import Options
from processes import run
from service import NOBODY, RUNTIME
from table import Table


@dataclass
class Job:
    title: str
    seconds_in: Callable[[Path], float]


JOBS = {
    "pg-load": Job("PostgreSQL, load 300,000 rows", postgres.load),
    "pg-select": Job("PostgreSQL, 5,000 selects", partial(postgres.transactions, scripts=["select-only"], count=5000)),
    "pg-update": Job("PostgreSQL, 400 updates", partial(postgres.transactions, scripts=["simple-update"], count=400)),
    "pg-mixed": Job(
        "PostgreSQL, 8,000 selects and updates (9:1), 4 clients",
        partial(postgres.transactions, scripts=["simple-update@1", "select-only@9"], count=8000, clients=4),
    ),
    "wiki": Job("DokuWiki, 20 pages", partial(web.pages, count=20)),
    "wiki-quiet": Job("DokuWiki, 4 pages, one second apart", partial(web.pages, count=4, pause_s=1)),
    "nginx": Job("nginx, 2,000 requests", partial(web.files, clients=1)),
    "nginx-8": Job("nginx, 2,000 requests, 8 clients", partial(web.files, clients=8)),
    "node": Job("Node.js, 5 starts of an Express application", nodejs.starts),
}


def measure(options: Options) -> None:
    # The servers must be able to read root's files.
    os.umask(0o022)
    RUNTIME.mkdir()
    os.chown(RUNTIME, NOBODY, NOBODY)
    source = tree.create()
    os.environ["SOURCE"] = str(source)
    # Before the mounts, because GlusterFS hides /var/lib.
    web.pack_wiki(options.unpacked, source)
    points = {place.title: place.mount() for place in options.places}
    delays = comparison.verify_delays(options.places, points)
    sites = {title: create_site(number, points[title]) for number, title in enumerate(points)}
    table = Table("Services", "job, s")
    for number in range(options.runs):
        for name in options.jobs["services"]:
            job = JOBS[name]
            for title in comparison.rotated(list(sites), number):
                table.add(job.title, title, job.seconds_in(sites[title]))
    comparison.show(table, options.places, delays)


def create_site(number: int, point: Path) -> Path:
    """Mounts the place again below /run, because only root can reach the working directory."""
    reachable = Path(f"/run/place-{number}")
    reachable.mkdir()
    run("mount", "--bind", point, reachable)
    reachable.chmod(0o755)
    site = reachable / "site"
    site.mkdir()
    return site
