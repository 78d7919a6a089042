"""A cluster of keelfs and its mounts. `keelfs cluster` does not fit, because its nodes share one network namespace."""

import itertools
import json
import shutil
import uuid
from collections.abc import Sequence
from pathlib import Path
from typing import TypedDict

from network import LOOPBACK, Host
from processes import Server, Word, new_directory, run, start, wait_for

PORTS = itertools.count(7701)


class NodeStatus(TypedDict):
    """The fields of `keelfs status --json` that are used here."""

    id: int
    role: str
    lag: int | None


class Cluster:
    def __init__(
        self,
        program: str,
        hosts: Sequence[Host] = (LOOPBACK,) * 5,
        has_keys: bool = False,
        witnesses: int = 0,
        disks: dict[int, Path] | None = None,
    ) -> None:
        self.disks = disks or {}
        self.program = program
        self.has_keys = has_keys
        self.directory = new_directory("keelfs")
        self.hosts = dict(enumerate(hosts, start=1))
        self.addresses = {node: f"{host.address}:{next(PORTS)}" for node, host in self.hosts.items()}
        self.founders = list(self.hosts)[: len(hosts) - witnesses]
        self.mounts: dict[Path, Server] = {}
        self.serve_commands: dict[int, list[Word]] = {}
        if has_keys:
            run(program, "keys", "create", self.directory / "authority")
        self.client_keys = self.new_keys("client", "client")
        cluster_id = str(uuid.uuid4())
        self.processes = {node: self.start_node(cluster_id, node) for node in self.hosts}
        wait_for("all nodes to follow a leader", self.is_ready)

    def new_keys(self, kind: str, name: str) -> list[Word]:
        """Returns the options that use the keys."""
        if not self.has_keys:
            return []
        run(self.program, "keys", kind, self.directory / "authority", self.directory / name)
        return ["--tls", self.directory / name]

    def start_node(self, cluster_id: str, node: int) -> Server:
        data = self.disks.get(node, self.directory) / f"node-{node}"
        keelfs = (*self.hosts[node].enter, *self.hosts[node].disk, self.program)
        members = [f"--member={member}={self.addresses[member]}" for member in self.founders]
        keys = self.new_keys("node", f"keys-{node}") or ["--insecure-no-tls"]
        # Empty settings, because this machine may have those of a real node.
        local = ("--config=/dev/null", "--data", data)
        if node in self.founders:
            run(*keelfs, "init", *local, "--cluster", cluster_id, "--node", node, *members)
        else:
            wait_for("the founders to follow a leader", self.is_ready)
            self.command("join", *local, "--witness", "--address", self.addresses[node])
        self.serve_commands[node] = [*keelfs, "serve", "--data", data, *keys]
        return start(f"{data}.log", *self.serve_commands[node])

    def restart(self, node: int) -> None:
        old = self.processes[node]
        old.terminate()
        old.wait()
        self.processes[node] = start(self.directory / f"restarted-{node}.log", *self.serve_commands[node])
        wait_for("all nodes to follow a leader", self.is_ready)

    def command(self, *words: Word) -> str:
        return run(self.program, *words, "--node", ",".join(self.addresses.values()), *self.client_keys)

    def status(self) -> list[NodeStatus]:
        nodes: list[NodeStatus] = json.loads(self.command("status", "--json"))
        return nodes

    def is_ready(self) -> bool:
        """Whether all nodes vote, and have applied the whole log."""
        nodes = self.status()
        has_leader = any(node["role"] == "leader" for node in nodes)
        return has_leader and all(node["role"] in ("leader", "follower") and node["lag"] == 0 for node in nodes)

    def with_role(self, role: str) -> int:
        nodes = wait_for(f"a {role}", lambda: [node["id"] for node in self.status() if node["role"] == role])
        return nodes[0]

    def mount(self, writes_behind: bool) -> Path:
        """Mounts beside a follower, as most machines of a cluster do. Returns the mount point."""
        return self.mount_beside(self.with_role("follower"), writes_behind)

    def mount_beside(self, node: int, writes_behind: bool) -> Path:
        point = self.directory / f"mnt-{node}"
        point.mkdir()
        command = [*self.hosts[node].enter, self.program, "mount", self.addresses[node], point, *self.client_keys]
        command += ["-o", "nosharecache"]
        if writes_behind:
            command += ["-o", "write-behind"]
        self.mounts[point] = start(f"{point}.log", *command)
        wait_for("the mount of keelfs", point.is_mount)
        return point

    def destroy(self) -> None:
        for point in self.mounts:
            run(self.program, "umount", point)
        for process in [*self.processes.values(), *self.mounts.values()]:
            process.kill()
            process.wait()
        shutil.rmtree(self.directory)
