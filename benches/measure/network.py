"""The hosts that servers run on. Their addresses are reserved for documentation, and exist only in these namespaces."""

from dataclasses import dataclass

from processes import Word, run

LINK_BITS_PER_S = 10**9


@dataclass
class Host:
    address: str
    # The words before a command that runs on this host.
    enter: tuple[Word, ...] = ()
    # The further words before a server that uses this host's disk.
    disk: tuple[Word, ...] = ()


LOOPBACK = Host("127.0.0.1")


def own_address() -> str:
    """An address of this namespace for the peers, which refuse 127.0.0.1."""
    address = "198.51.100.1"
    run("ip", "address", "replace", f"{address}/32", "dev", "lo")
    return address


def linked_hosts(count: int) -> list[Host]:
    """Network namespaces on one switch. Each link is limited in both directions, and has no delay."""
    run("ip", "link", "add", "switch", "up", "type", "bridge")
    run("ip", "address", "add", "192.0.2.254/24", "dev", "switch")
    return [linked_host(number) for number in range(1, count + 1)]


def linked_host(number: int) -> Host:
    name = f"host{number}"
    # `ip netns exec` would hide the mounts of its command.
    host = Host(f"192.0.2.{number}", ("nsenter", f"--net=/run/netns/{name}"))
    limit = ("root", "tbf", "rate", f"{LINK_BITS_PER_S}bit", "burst", "256kb", "latency", "20ms")
    run("ip", "netns", "add", name)
    run("ip", "link", "add", name, "type", "veth", "peer", "name", "eth0", "netns", name)
    run("ip", "link", "set", name, "master", "switch", "up")
    run("tc", "qdisc", "add", "dev", name, *limit)
    run(*host.enter, "ip", "address", "add", f"{host.address}/24", "dev", "eth0")
    run(*host.enter, "ip", "link", "set", "lo", "up")
    run(*host.enter, "ip", "link", "set", "eth0", "up")
    run(*host.enter, "tc", "qdisc", "add", "dev", "eth0", *limit)
    return host
