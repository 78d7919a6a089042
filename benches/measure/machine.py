"""Prints what the figures depend on: the machine, the kernel and the versions."""

import hashlib
import os
import platform
import re
import shutil
from pathlib import Path

from options import Options
from processes import Failure, run
from service import newest

# The program that knows each version.
PROGRAMS = {
    "MooseFS": "mfsmount",
    "GlusterFS": "glusterfs",
    "etcd": "etcd",
    "coreutils": "ls",
    "tar": "tar",
    "rsync": "rsync",
    "git": "git",
    "SQLite": "sqlite3",
}
# The same for the services, below /usr, and with the option that prints the version.
SERVERS = {
    "PostgreSQL": ("lib/postgresql/*/bin/initdb", "-V"),
    "PHP": ("bin/php-cgi[0-9]*", "-v"),
    "nginx": ("sbin/nginx", "-v"),
    "Node.js": ("bin/node", "-v"),
}
WIKI_VERSION = Path("/usr/share/dokuwiki/VERSION")


def measure(options: Options) -> None:
    memory_gib = field_bytes("/proc/meminfo", "MemTotal") / 2**30
    processor = field("/proc/cpuinfo", "model name") or platform.machine()
    file_system = run("df", "--output=fstype", ".").split()[-1]
    versions = [f"{name} {version(program)}" for name, program in PROGRAMS.items() if shutil.which(program)]
    versions += versions_of_services()
    print("## Machine\n")
    print(f"* Processors: {len(os.sched_getaffinity(0))}, {processor}; load at the start: {os.getloadavg()[0]:.1f}")
    print(f"* Memory: {memory_gib:.0f} GiB")
    print(f"* Kernel: Linux {platform.release()}, with the data on {file_system}")
    print(f"* Measured: {build(options.program)}")
    if options.against:
        print(f"* Against: {build(options.against)}")
    print(f"* Other programs: {', '.join(versions)}")
    print(f"* Runs for each median: {options.runs}\n")


def field(path: str, name: str) -> str | None:
    """The value of a line `name: value`, or None."""
    found = re.search(rf"^{name}\s*:\s*(.*)", Path(path).read_text(), re.MULTILINE)
    return found[1] if found else None


def field_bytes(path: str, name: str) -> int:
    """The size in a line `name: 123 kB`."""
    value = field(path, name)
    if value is None:
        raise Failure(f"cannot find {name} in {path}")
    return int(value.removesuffix("kB")) * 1024


def versions_of_services() -> list[str]:
    versions = []
    for name, (pattern, option) in SERVERS.items():
        if any(Path("/usr").glob(pattern)):
            versions.append(f"{name} {version(newest(pattern), option)}")
    if WIKI_VERSION.exists():
        versions.append(f"DokuWiki {WIKI_VERSION.read_text().split()[0]}")
    return versions


def version(program: str | Path, option: str = "--version") -> str:
    found = re.search(r"\d+(\.\d+)+", run("sh", "-c", f"{program} {option} 2>&1"))
    if not found:
        raise Failure(f"`{program} {option}` prints no version")
    return found[0]


def build(program: str) -> str:
    """With a hash, because two builds can have the same version."""
    digest = hashlib.sha256(Path(program).read_bytes()).hexdigest()
    return f"{run(program, '--version').strip()}, SHA-256 {digest[:12]}"
