"""Three hosts in network namespaces, with a delay between them and none to this process."""

import contextlib
import ctypes
import itertools
import os
import shutil
import socket
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from statistics import median

from program import HERE, Failure, child, output
from waiting import wait_for

# Each node's address, and the name of its namespace.
NODES = {f"10.78.0.{n}": f"node-{n}" for n in (1, 2, 3)}
# Contains the nodes, but not the clients.
NODES_NETWORK = "10.78.0.0/28"
CLIENTS = "10.78.0.254"
DEVICE = "delay0"
# Linux's defaults, set explicitly because a new namespace inherits some of the machine's values.
TCP_DEFAULTS = {"tcp_rmem": "4096 131072 33554432", "tcp_wmem": "4096 16384 4194304",
                "tcp_slow_start_after_idle": "1"}
# A delayed packet returns with the host's own source address, and must still be forwarded.
FORWARDING = {"ip_forward": "1", f"conf.{DEVICE}.accept_local": "1"} | {
    f"conf.{device}.rp_filter": "0" for device in ("all", "eth0", DEVICE)}
CLONE_NEWNS, CLONE_NEWNET = 0x20000, 0x40000000
PINGS = 7
# Waking the programs at both ends adds to a round trip.
TOLERANCE_MS, TOLERANCE_SHARE = 0.5, 0.02
TIMEOUT_S = 30

libc = ctypes.CDLL(None, use_errno=True)


def check_requirements() -> None:
    if os.geteuid():
        raise Failure("delayed links need root, to create network namespaces")
    if not Path("/dev/net/tun").is_char_device():
        raise Failure("delayed links need /dev/net/tun: load the module `tun`, or pass the device "
                      "to the container")
    for tool in ("ip", "ss", "sysctl"):
        if not shutil.which(tool):
            raise Failure(f"delayed links need `{tool}`: install iproute2 and procps")


def ip(words: str) -> None:
    output("ip", *words.split())


def isolate() -> None:
    """Moves this process to a network and a /run of its own. The kernel removes both, with the
    hosts in them, when the last process there ends."""
    if libc.unshare(CLONE_NEWNET | CLONE_NEWNS):
        raise Failure(f"cannot create a network namespace: {os.strerror(ctypes.get_errno())}")
    output("mount", "--make-rprivate", "/")
    output("mount", "-t", "tmpfs", "none", "/run")
    ip("link set lo up")


def socket_on(address: str) -> socket.socket:
    def create() -> socket.socket:
        if address != CLIENTS:
            with open(f"/run/netns/{NODES[address]}") as namespace:
                if libc.setns(namespace.fileno(), CLONE_NEWNET):
                    raise Failure(f"cannot enter {address}: {os.strerror(ctypes.get_errno())}")
        return socket.socket()

    # Entering a namespace moves only the calling thread, and the socket stays there.
    with ThreadPoolExecutor(1) as thread:
        created = thread.submit(create).result()
    created.settimeout(TIMEOUT_S)
    return created


@contextlib.contextmanager
def connection(source: str, target: str) -> Iterator[tuple[socket.socket, socket.socket]]:
    """Yields both ends of a TCP connection between two hosts."""
    with socket_on(target) as listener, socket_on(source) as near:
        listener.bind((target, 0))
        listener.listen()
        near.connect(listener.getsockname())
        with listener.accept()[0] as far:
            far.settimeout(TIMEOUT_S)
            yield near, far


def ping_ms(source: str, target: str) -> float:
    times = []
    with connection(source, target) as (near, far):
        for _ in range(PINGS):
            began = time.monotonic()
            near.sendall(b"x")
            far.sendall(far.recv(1))
            near.recv(1)
            times.append(time.monotonic() - began)
    return 1e3 * median(times)


@contextlib.contextmanager
def bare_transfer(source: str, target: str) -> Iterator[Callable[[], int]]:
    """Sends as fast as one connection can. Yields a function that counts the bytes received."""
    received, is_over = 0, False

    def send() -> None:
        block = bytes(1 << 20)
        while not is_over:
            near.sendall(block)
        near.shutdown(socket.SHUT_WR)

    def receive() -> None:
        nonlocal received
        buffer = bytearray(1 << 20)
        while size := far.recv_into(buffer):
            received += size

    with connection(source, target) as (near, far), ThreadPoolExecutor(2) as threads:
        ends = [threads.submit(send), threads.submit(receive)]
        try:
            yield lambda: received
        finally:
            is_over = True
        for end in ends:
            end.result()


class Hosts(contextlib.ExitStack):
    """After this is created, the process reaches nothing but the hosts."""

    def __init__(self, scratch: Path, tcp: dict[str, str], congestion: str, mtu: int) -> None:
        super().__init__()
        self.program = scratch / "delay"
        self.delays: list[subprocess.Popen[bytes]] = []
        output("gcc", "-std=gnu23", "-O2", "-o", self.program, HERE / "delay.c")
        tcp = TCP_DEFAULTS | tcp
        self.description = ", ".join(
            [f"MTU {mtu}", congestion, *(f"`{key}={value}`" for key, value in tcp.items())])
        isolate()
        ip("link add hub type bridge")
        ip(f"addr add {CLIENTS}/24 dev hub")
        ip("link set hub up")
        for address, name in NODES.items():
            ip(f"netns add {name}")
            ip(f"link add {name} mtu {mtu} type veth peer name eth0 mtu {mtu} netns {name}")
            ip(f"link set {name} master hub up")
            for words in (
                f"addr add {address}/24 dev eth0",
                "link set eth0 up",
                "link set lo up",
                f"tuntap add {DEVICE} mode tun",
                f"link set {DEVICE} mtu {mtu} txqueuelen 10000 up",
                f"route add {NODES_NETWORK} dev {DEVICE} src {address} table 1 "
                f"congctl {congestion}",
                # Only packets that the host itself sends, so that none is delayed twice.
                "rule add iif lo lookup 1",
            ):
                ip(f"-n {name} {words}")
            # Without saved metrics, a connection inherits nothing from those of another delay.
            settings = FORWARDING | {"tcp_no_metrics_save": "1"} | tcp
            output("ip", "netns", "exec", name, "sysctl", "-w",
                   *(f"net.ipv4.{key}={value}" for key, value in settings.items()))

    def set_round_trip(self, ms: float) -> float:
        """Returns the round trip that was then measured, in ms."""
        self.close()
        self.delays.clear()
        for name in NODES.values():
            command = ["ip", "netns", "exec", name, self.program, DEVICE, round(ms * 1e3 / 2)]
            delay = self.enter_context(
                child(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
            if not delay.stdout.readline():
                raise Failure(f"the packets of {name} cannot be delayed")
            self.delays.append(delay)
        # A running cluster must reconnect, because TCP remembers the shortest round trip it saw.
        for name in NODES.values():
            output("ip", "netns", "exec", name, "ss", "--kill", "--tcp", "dst", NODES_NETWORK)
        for address in NODES:
            verified_ms(CLIENTS, address, 0)
        return median(verified_ms(*pair, ms) for pair in itertools.combinations(NODES, 2))

    def require_links(self) -> None:
        if any(delay.poll() is not None for delay in self.delays):
            raise Failure("a program that delays packets has ended, so its host is cut off")


def verified_ms(source: str, target: str, expected_ms: float) -> float:
    def is_close(ms: float) -> bool:
        return 0 <= ms - expected_ms <= TOLERANCE_MS + TOLERANCE_SHARE * expected_ms

    # Busy cores spoil an attempt, for example while a cluster reconnects.
    return float(wait_for(
        f"a round trip from {source} to {target} takes {expected_ms:g} ms",
        lambda: ping_ms(source, target), until=is_close, describe=lambda ms: f"{ms:.2f} ms",
        timeout=TIMEOUT_S, interval=0.2, failure=Failure))
