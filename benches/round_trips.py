"""Counts the round trips of a submit and of a whole job, with three nodes that are 40 ms apart.

Usage: round_trips.py PROGRAM...

Each program gets a cluster, and they take turns. The nodes reach each other through relays that delay each packet.
"""

from __future__ import annotations

import collections
import multiprocessing
import os
import random
import select
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import NamedTuple

from servers import Node, free_ports, server

ROUND_TRIP = 0.040
RUNS = 3
REQUESTS_PER_CLIENT = 20
HOST = "127.0.0.1"

Address = tuple[str, int]


class Packet(NamedTuple):
    due: float
    way_out: socket.socket
    to: Address
    data: bytes


def udp_socket(port: int) -> socket.socket:
    bound = socket.socket(type=socket.SOCK_DGRAM)
    bound.bind((HOST, port))
    return bound


def relay(outer_port: int, inner_port: int) -> None:
    """Passes packets to a node, and its answers back. Each takes half a round trip."""
    outer = udp_socket(outer_port)
    inner_of: dict[Address, socket.socket] = collections.defaultdict(lambda: udp_socket(0))
    under_way: collections.deque[Packet] = collections.deque()

    while True:
        wait = max(0.0, under_way[0].due - time.monotonic()) if under_way else None
        for source in select.select([outer, *inner_of.values()], [], [], wait)[0]:
            data, sender = source.recvfrom(65536)
            due = time.monotonic() + ROUND_TRIP / 2
            if source is outer:
                under_way.append(Packet(due, inner_of[sender], (HOST, inner_port), data))
            else:
                peer = next(peer for peer, inner in inner_of.items() if inner is source)
                under_way.append(Packet(due, outer, peer, data))

        while under_way and under_way[0].due <= time.monotonic():
            packet = under_way.popleft()
            packet.way_out.sendto(packet.data, packet.to)


def start_cluster(stack: ExitStack, program: str) -> int:
    """Returns the HTTP port of the dispatcher."""
    folder = stack.enter_context(tempfile.TemporaryDirectory())
    os.chdir(folder)
    http_ports: dict[str, int] = {}
    join: list[str] = []

    for name in ("n1", "n2", "n3"):
        http_ports[name], inner, outer = free_ports(3)
        relaying = multiprocessing.Process(target=relay, args=(outer, inner))
        relaying.start()
        stack.callback(relaying.kill)

        http = f"{HOST}:{http_ports[name]}"
        options = f"--name {name} --data-dir {name} --slots 32 --http {http} --listen {HOST}:{inner} --advertise {HOST}:{outer}"
        probe = [program, "nodes", "--addr", http]
        stack.enter_context(server([program, "start", *options.split(), *join], probe, signal.SIGKILL))

        token = subprocess.check_output([program, "token", "create", "-o", "quiet", "--addr", http], text=True)
        join = ["--join", f"{HOST}:{outer}", "--token", token.strip()]

    for _ in range(600):
        cluster = Node(http_ports["n1"]).ask("GET", "cluster")
        if cluster["mode"] == "quorum" and cluster["nodes"]["online"] == 3:
            return http_ports[cluster["dispatcher"]]
        time.sleep(0.1)
    sys.exit(f"the cluster did not get three voters: {cluster}")


def client(port: int, waits: bool) -> list[tuple[str, float]]:
    """Submits jobs one after the other. Returns the node and the round trips of each."""
    node = Node(port)
    samples = []
    for _ in range(REQUESTS_PER_CLIENT):
        # Otherwise all clients would fall into step, and share their entries.
        time.sleep(random.uniform(0, ROUND_TRIP))

        began = time.perf_counter()
        job = node.ask("POST", "jobs?wait=10s" if waits else "jobs", {"kind": "noop", "payload": {}})
        round_trips = (time.perf_counter() - began) / ROUND_TRIP

        if waits and job["state"] != "succeeded":
            sys.exit(f"a job has not succeeded: {job}")
        samples.append((job["attempts"][0]["node"] if waits else "", round_trips))
    return samples


def measure(port: int, clients: int) -> dict[str, float]:
    """Returns the median of each row."""
    dispatcher = Node(port).ask("GET", "cluster")["dispatcher"]
    rows = collections.defaultdict(list)

    for waits in (False, True):
        with ThreadPoolExecutor(clients) as pool:
            calls = [pool.submit(client, port, waits) for _ in range(clients)]
        for node, round_trips in (sample for call in calls for sample in call.result()):
            rows["a whole job" if waits else "a submit"].append(round_trips)
            if waits:
                rows["a job on the dispatcher's node" if node == dispatcher else "a job on another node"].append(round_trips)

    return {row: statistics.median(values) for row, values in rows.items()}


def main() -> None:
    programs = [os.path.abspath(program) for program in sys.argv[1:]] or sys.exit(__doc__)
    figures = collections.defaultdict(list)

    for program in programs * RUNS:
        with ExitStack() as stack:
            port = start_cluster(stack, program)
            for clients in (1, 16):
                for row, median in measure(port, clients).items():
                    figures[row, clients, program].append(median)

    for (row, clients, program), runs in sorted(figures.items()):
        print(f"{row:<31} {clients:>2} at a time: {statistics.median(runs):.2f} ({min(runs):.2f} to {max(runs):.2f})  {program}")


if __name__ == "__main__":
    main()
