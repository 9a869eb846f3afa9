"""Compares a worker that has joined over HTTPS with one that uses UDP.

Usage: without_udp.py PROGRAM

Both belong to one cluster of three voters on loopback, and take turns. The gateway is not the dispatcher, and there is no proxy.
"""

from __future__ import annotations

import os
import signal
import statistics
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from servers import HTTP, QUIC, Node, free_ports, program, server, start_relais

RUNS = 3
JOBS = 20_000
BATCH = 1_000
SINGLE_JOBS = 200
COPY_MB = 200


def start_worker(stack: ExitStack, binary: str, name: str, join: str) -> None:
    token = Node(HTTP).ask("POST", "tokens", {"kind": "join"})["token"]
    http, quic = free_ports(2)
    options = f"--name {name} --data-dir {name} --slots 64 --http 127.0.0.1:{http} --listen 127.0.0.1:{quic}"
    command = [binary, "start", "--worker-only", "--join", join, "--token", token, *options.split()]
    stack.enter_context(server(command, ["curl", "-fsS", f"http://127.0.0.1:{http}/readyz"], signal.SIGKILL))


def noop_on(worker: str) -> dict[str, object]:
    return {"kind": "noop", "payload": {}, "requires": {"labels": {"node": worker}}}


def seconds_of(node: Node, spec: dict[str, object]) -> float:
    began = time.perf_counter()
    job = node.ask("POST", "jobs?wait=60s", spec)
    if job["state"] != "succeeded":
        sys.exit(f"a job has not succeeded: {job}")
    return time.perf_counter() - began


def jobs_per_second(node: Node, worker: str) -> float:
    def succeeded() -> int:
        return int(node.ask("GET", "jobs:count?group_by=state")["groups"].get("succeeded", 0))

    goal = succeeded() + JOBS
    began = time.perf_counter()
    for _ in range(JOBS // BATCH):
        node.ask("POST", "jobs:batch", [noop_on(worker)] * BATCH)
    while succeeded() < goal:
        time.sleep(0.05)
    return JOBS / (time.perf_counter() - began)


def ms_per_single_job(node: Node, worker: str) -> float:
    return 1000 * statistics.median(seconds_of(node, noop_on(worker)) for _ in range(SINGLE_JOBS))


def copied_mb_per_second(node: Node, worker: str) -> float:
    dispatcher = node.ask("GET", "cluster")["dispatcher"]
    with tempfile.TemporaryDirectory() as source, tempfile.TemporaryDirectory() as target:
        Path(source, "data").write_bytes(os.urandom(COPY_MB * 1_000_000))
        node.ask("PUT", "connections/source", {"type": "file", "path": source, "nodes": {"node": worker}})
        node.ask("PUT", "connections/target", {"type": "file", "path": target, "nodes": {"node": dispatcher}})

        payload = {"from": {"connection": "source", "path": "data"}, "to": {"connection": "target", "path": "data"}}
        return COPY_MB / seconds_of(node, {"kind": "copy", "payload": payload})


def main() -> None:
    binary = program(sys.argv[1]) if sys.argv[1:] else sys.exit(__doc__)
    os.environ["NO_PROXY"] = "127.0.0.1"

    with tempfile.TemporaryDirectory() as folder, ExitStack() as stack:
        os.chdir(folder)
        dispatcher = start_relais(stack, binary)
        gateway = HTTP + 1 if dispatcher == HTTP else HTTP
        start_worker(stack, binary, "udp", f"127.0.0.1:{QUIC}")
        start_worker(stack, binary, "https", f"https://127.0.0.1:{gateway}")

        for measure in (jobs_per_second, ms_per_single_job, copied_mb_per_second):
            figures: dict[str, list[float]] = {"udp": [], "https": []}
            for worker in list(figures) * RUNS:
                figures[worker].append(measure(Node(dispatcher), worker))
            for worker, runs in figures.items():
                print(f"{measure.__name__:<21} {worker:<6} {statistics.median(runs):,.1f} ({min(runs):,.1f} to {max(runs):,.1f})")


if __name__ == "__main__":
    main()
