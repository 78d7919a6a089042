"""Hosts with slower disks and a delay between them. slow_sync.c and relay.c explain the two imitations."""

import errno
import functools
import socket
import statistics
import sys
import timeit
from pathlib import Path

from network import Host
from processes import Failure, Word, new_directory, run, start, wait_for

SYNC_US = 5000
ROUND_TRIP_US = 500
HOSTS = 5
PROBES = 51
# A program of its own, so that it can run under slow_sync.
SYNC_PROBE = f"""
import os, statistics, timeit
file = open("synced", "ab", buffering=0)
seconds = timeit.repeat("file.write(bytes(4096)); os.fdatasync(file)", globals=globals(), number=1, repeat={PROBES})
print(statistics.median(seconds))
"""


@functools.cache
def hosts() -> list[Host]:
    """Creates the hosts at the first call. All slow places share them."""
    disk = (compiled("slow_sync"), str(SYNC_US))
    # The last device stays in this namespace, which asks the nodes for their status.
    devices = [f"slow{number}" for number in range(1, HOSTS + 2)]
    start_relay(ROUND_TRIP_US, devices)
    connect(Host(address(HOSTS + 1)), devices[-1])
    return [new_host(number, device, disk) for number, device in enumerate(devices[:-1], start=1)]


def compiled(name: str) -> Path:
    program = new_directory(name) / name
    run("cc", "-O2", "-pthread", "-o", program, Path(__file__).with_name(f"{name}.c"))
    return program


def start_relay(round_trip_us: int, devices: list[str]) -> None:
    """The first device gets the packets for address(1), and so on."""
    relay = compiled("relay")
    # A real network does not wait for a processor.
    start(f"{relay}.log", "nice", "-n", "-20", relay, round_trip_us // 2, *devices)
    wait_for("the devices of the relay", lambda: run("ip", "link", "show", devices[-1]))


def address(number: int) -> str:
    return f"203.0.113.{number}"


def new_host(number: int, device: str, disk: tuple[Word, ...] = ()) -> Host:
    host = Host(address(number), enter=("nsenter", f"--net=/run/netns/{device}"), disk=disk)
    run("ip", "netns", "add", device)
    run("ip", "link", "set", device, "netns", device)
    run(*host.enter, "ip", "link", "set", "lo", "up")
    connect(host, device)
    return host


def connect(host: Host, device: str) -> None:
    run(*host.enter, "ip", "address", "add", f"{host.address}/24", "dev", device)
    # Large packets keep the relay cheap.
    run(*host.enter, "ip", "link", "set", device, "mtu", 65000, "up")


def sync_us(directory: Path, disk: tuple[Word, ...] = ()) -> float:
    """The median time to append and sync 4 KiB."""
    return 1e6 * float(run(*disk, sys.executable, "-c", SYNC_PROBE, directory=directory))


def round_trip(host: Host) -> None:
    """A connection to a closed port takes one packet in each direction, and needs no server."""
    with socket.socket() as probe:
        probe.settimeout(5)
        error = probe.connect_ex((host.address, 1))
    if error != errno.ECONNREFUSED:
        raise Failure(f"cannot reach {host.address} through the relay")


def median_round_trip_us(host: Host) -> float:
    return 1e6 * statistics.median(timeit.repeat(lambda: round_trip(host), number=1, repeat=PROBES))


def verify() -> str:
    """Returns a sentence with the delays that a host really has."""
    host = hosts()[0]
    disk_us = sync_us(new_directory("probe"), host.disk)
    network_us = median_round_trip_us(host)
    found = f"a sync took {disk_us / 1000:.2f} ms, and a round trip {network_us / 1000:.2f} ms"
    if disk_us < SYNC_US or network_us < ROUND_TRIP_US:
        raise Failure(f"the slow hosts are too fast: {found}")
    return f"On the slow hosts, {found}."
