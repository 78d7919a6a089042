"""The part `memory`: what a small file costs a node, and what the loss of the leader costs a writer."""

import io
import os
import signal
import tarfile
import time
from pathlib import Path

from cluster import Cluster
from machine import field_bytes
from network import LOOPBACK
from options import Options
from places import Keelfs, only_keelfs
from processes import Server, new_directory
from table import Table

FILES = 100_000
FILE_BYTES = 10
DIRECTORY_FILES = 1000
APPENDS = 50


def measure(options: Options) -> None:
    places = only_keelfs(options.places)
    archive = create_archive()
    table = Table("Memory and failover", "measurement")
    # The memory does not depend on a mount, so only the first column of each program has it.
    columns = {place.program: place.title for place in reversed(places)}
    for _ in range(options.runs):
        for place in places:
            for fault, number in ("is killed", signal.SIGKILL), ("falls silent", signal.SIGSTOP):
                table.add(f"pause of a writer when the leader {fault}, s", place.title, pause_s(place, number))
        for program, title in columns.items():
            row = f"memory of a node for each of {FILES:,} files of {FILE_BYTES} bytes, bytes"
            table.add(row, title, bytes_per_file(program, archive))
    table.show()


def create_archive() -> Path:
    path = new_directory("source") / "files.tar"
    with tarfile.open(path, "w") as archive:
        for number in range(FILES):
            member = tarfile.TarInfo(f"{number // DIRECTORY_FILES}/file-{number}")
            member.size = FILE_BYTES
            archive.addfile(member, io.BytesIO(b"x" * FILE_BYTES))
    return path


def bytes_per_file(program: str, archive: Path) -> float:
    """The growth of a node. A restart drops its recent entries, whose memory has a fixed limit."""
    cluster = Cluster(program, [LOOPBACK])
    before = anonymous_bytes(cluster.processes[1])
    cluster.command("restore", archive, "/files")
    cluster.restart(1)
    cluster.command("stat", "/files")
    after = anonymous_bytes(cluster.processes[1])
    cluster.destroy()
    return (after - before) / FILES


def anonymous_bytes(process: Server) -> int:
    return field_bytes(f"/proc/{process.pid}/status", "RssAnon")


def pause_s(place: Keelfs, fault: signal.Signals) -> float:
    """The longest synced append after the leader has got this signal."""
    cluster = Cluster(place.program)
    point = cluster.mount(place.writes_behind)
    leader = cluster.processes[cluster.with_role("leader")]
    with open(point / "log", "ab", buffering=0) as log:
        for _ in range(APPENDS):
            append_s(log)
        leader.send_signal(fault)
        pause = max(append_s(log) for _ in range(APPENDS))
    cluster.destroy()
    return pause


def append_s(log: io.FileIO) -> float:
    started = time.perf_counter()
    log.write(b"line\n")
    os.fsync(log)
    return time.perf_counter() - started
