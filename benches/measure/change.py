"""The part `change`: what one durable write of 4 KiB costs on a default mount, beside the floor of `keelfs bench`."""

import json
import time
from pathlib import Path

from cluster import Cluster
from options import Options
from places import only_keelfs
from processes import Server, new_directory, run
from table import Table

WRITES = 500
# Short turns let all programs meet the same noise.
TURNS_PER_RUN = 10
# A node gives its lease back after ten seconds without readers.
SETTLING_S = 11


def measure(options: Options) -> None:
    clusters = {place.title: Cluster(place.program) for place in only_keelfs(options.places) if not place.writes_behind}
    points = {title: cluster.mount(writes_behind=False) for title, cluster in clusters.items()}
    groups = {title: processes_by_role(cluster) for title, cluster in clusters.items()}
    time.sleep(SETTLING_S)
    table = Table("One change", "ms")
    for _ in range(options.runs):
        for title in list(clusters) * TURNS_PER_RUN:
            before = {role: processor_ms(group) for role, group in groups[title].items()}
            table.add("time", title, write_ms(points[title] / "log"))
            for role, group in groups[title].items():
                table.add(f"processor time of {role}", title, (processor_ms(group) - before[role]) / WRITES)
        report = json.loads(run(options.program, "bench", new_directory("floor"), "--time", "200ms", "--json"))
        table.add("time", "floor", report["machine"]["floor"]["ms"])
    table.show()


def processes_by_role(cluster: Cluster) -> dict[str, list[Server]]:
    others = dict(cluster.processes)
    return {
        "the leader": [others.pop(cluster.with_role("leader"))],
        "the mount's node": [others.pop(cluster.with_role("follower"))],
        "the three other nodes": list(others.values()),
        "all nodes": list(cluster.processes.values()),
    }


def processor_ms(processes: list[Server]) -> float:
    # Python lacks clock_getcpuclockid(3), which returns this number.
    return 1000 * sum(time.clock_gettime(~process.pid << 3 | 2) for process in processes)


def write_ms(path: Path) -> float:
    with open(path, "ab", buffering=0) as file:
        started = time.perf_counter()
        for _ in range(WRITES):
            file.write(b"x" * 4096)
        return 1000 * (time.perf_counter() - started) / WRITES
