"""A cluster of etcd with default options, and a counter in it. The client uses etcd's JSON gateway."""

import base64
import json
import shutil
from http.client import HTTPConnection

from cluster import PORTS
from processes import Failure, new_directory, start, wait_for

NODES = 5


class Etcd:
    def __init__(self) -> None:
        self.directory = new_directory("etcd")
        peers = {next(PORTS): f"http://127.0.0.1:{next(PORTS)}" for _ in range(NODES)}
        members = ",".join(f"{port}={peer}" for port, peer in peers.items())
        self.processes = []
        for port, peer in peers.items():
            own = f"http://127.0.0.1:{port}"
            options = [f"--name={port}", f"--data-dir={self.directory}/{port}", f"--initial-cluster={members}"]
            options += [f"--listen-client-urls={own}", f"--advertise-client-urls={own}"]
            options += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}"]
            self.processes.append(start(self.directory / f"{port}.log", "etcd", *options))
        self.follower = wait_for("a follower of etcd", lambda: [port for port in peers if is_follower(port)])[0]

    def destroy(self) -> None:
        for process in self.processes:
            process.kill()
            process.wait()
        shutil.rmtree(self.directory)


class EtcdCounter:
    def __init__(self, port: int, name: str) -> None:
        self.connection = HTTPConnection("127.0.0.1", port, timeout=30)
        self.key = encoded(name)

    def reset(self) -> None:
        call(self.connection, "kv/put", {"key": self.key, "value": encoded("0")})

    def read(self) -> tuple[int, int]:
        found = json.loads(call(self.connection, "kv/range", {"key": self.key}))["kvs"][0]
        return int(found["mod_revision"]), int(base64.b64decode(found["value"]))

    def swap(self, version: int, value: int) -> bool:
        unchanged = {"key": self.key, "target": "MOD", "mod_revision": version}
        put = {"request_put": {"key": self.key, "value": encoded(str(value))}}
        response = call(self.connection, "kv/txn", {"compare": [unchanged], "success": [put]})
        return bool(json.loads(response).get("succeeded"))


def is_follower(port: int) -> bool:
    try:
        status = json.loads(call(HTTPConnection("127.0.0.1", port, timeout=5), "maintenance/status", {}))
    except OSError:
        return False
    return status.get("leader") not in (None, status["header"]["member_id"])


def call(connection: HTTPConnection, method: str, request: object) -> bytes:
    connection.request("POST", f"/v3/{method}", json.dumps(request).encode())
    response = connection.getresponse()
    if response.status != 200:
        raise Failure(f"etcd has refused {method}: {response.read()!r}")
    return response.read()


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
