#!/usr/bin/env python3
"""Times the slowest small request while the same node takes a batch of 10,000 large jobs, which has 15 MB.

Usage: RELAIS_BIN=target/release/relais [RELAIS_RELEASED=RELEASES] benches/large_batch.py [ROUNDS]

With RELEASES, the program RELEASES/0.9.0/relais is measured, too.

All requests go to the dispatcher of three nodes. Each kind of small request gets a batch of its own: a probe needs only
the thread that serves HTTP, a read needs the ledger and a majority, and a submit needs an entry in the journal.
"""

from __future__ import annotations

import json
import os
import statistics
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from functools import partial

from servers import Node, start_relais
from turns import relais_programs, requested_rounds, take_turns

JOBS = 10_000
PAYLOAD_BYTES = 1_400
PAUSE = 0.002
SMALL_JOB = {"kind": "external", "payload": 1}


def send(node: Node, method: str, path: str, body: bytes | None = None) -> bytes:
    """Leaves JSON to the caller, because Python's other threads wait while one of them works on it."""
    node.connection.request(method, path, body, {"Content-Type": "application/json"})
    response = node.connection.getresponse()
    if response.status != 200:
        raise RuntimeError(f"{method} {path}: {response.status} {response.read(500)!r}")
    return response.read()


def times_beside(work: Callable[[], object], small_request: Callable[[], object]) -> list[float]:
    """Returns the times of the small requests, in ms."""
    times = []
    with ThreadPoolExecutor(1) as thread:
        working = thread.submit(work)
        while not working.done():
            began = time.monotonic()
            small_request()
            times.append((time.monotonic() - began) * 1e3)
            time.sleep(PAUSE)
        working.result()
    return times


def measure(binary: str, stack: ExitStack) -> dict[str, float]:
    port = start_relais(stack, binary)
    node = Node(port)
    known_job = node.ask("POST", "jobs", SMALL_JOB)["id"]
    small_requests = {
        "probe": partial(send, node, "GET", "/livez"),
        "read": partial(node.ask, "GET", f"jobs/{known_job}"),
        "submit": partial(node.ask, "POST", "jobs", SMALL_JOB),
    }

    figures = {}
    batch_times = []
    for name, small_request in small_requests.items():
        payloads = [{"text": os.urandom(PAYLOAD_BYTES // 2).hex()} for _ in range(JOBS)]
        body = json.dumps([{"kind": "external", "queue": name, "payload": payload} for payload in payloads]).encode()
        alone = times_beside(partial(time.sleep, 1), small_request)

        began = time.monotonic()
        beside = times_beside(partial(send, Node(port), "POST", "/v1/jobs:batch", body), small_request)
        batch_times.append((time.monotonic() - began) * 1e3)

        stored = node.ask("GET", f"jobs:count?queue={name}")["total"]
        if stored != JOBS:
            raise RuntimeError(f"the cluster has {stored} of {JOBS} jobs")

        figures[f"ms, slowest {name} beside the batch"] = max(beside)
        figures[f"ms, slowest {name} without it"] = max(alone)

    figures["ms for the batch"] = statistics.median(batch_times)
    return figures


if __name__ == "__main__":
    rounds = requested_rounds(__doc__)
    take_turns({name: partial(measure, binary) for name, binary in relais_programs().items()}, rounds)
