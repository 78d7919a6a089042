"""The job of Node.js, which has several threads: a web application starts, and loads Express from the site."""

import shutil
from pathlib import Path

from processes import Failure, run, timed
from service import AS_NOBODY

STARTS = 5
NODE = "/usr/bin/node"
# Debian keeps all packages of npm in one directory, as `node_modules` does.
MODULES = Path("/usr/share/nodejs")
APPLICATION = """
const express = require('express');
express().use(express.json(), express.urlencoded({ extended: true }), express.static(__dirname));
Object.keys(require.cache).forEach(file => console.log(file));
"""


def install(application: Path) -> None:
    """Copies only the packages that the application loads. Debian's dependencies include many tools for building."""
    loaded = run("env", f"NODE_PATH={MODULES}", NODE, "--eval", APPLICATION).splitlines()
    for package in {Path(file).relative_to(MODULES).parts[0] for file in loaded}:
        shutil.copytree(MODULES / package, application.with_name("node_modules") / package)
    application.write_text(APPLICATION)
    run("sync", application)


def starts(site: Path) -> float:
    application = site / "application/main.js"
    start = (*AS_NOBODY, NODE, application)
    if not application.exists():
        install(application)
    # This also warms the caches, as a restart finds them.
    loaded = run(*start).splitlines()
    if not all(Path(file).is_relative_to(site) for file in loaded):
        raise Failure(f"Node.js has loaded files outside {site}: {loaded}")
    return sum(timed(*start)[0] for _ in range(STARTS))
