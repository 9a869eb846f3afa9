#!/usr/bin/env python3
"""Times an array of 5,000 short commands in Relais, `xargs` and HyperQueue.

Usage: RELAIS_BIN=target/release/relais benches/processes.py [ROUNDS]

Relais has three nodes and keeps the output. If RELEASED_BIN names an earlier Relais, that takes part too. So does HyperQueue after
`pip install hyperqueue`, with one worker and one server without a journal, and without keeping the output. It listens on all
addresses, so the benchmark uses `unshare` and `ip` to move to a network namespace that has only loopback.
"""

from __future__ import annotations

import importlib.util
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from functools import partial

from servers import Node, program, start_relais

COMMANDS = [["echo", "done"], ["true"]]
PROCESSES = 5_000
SLOTS = 8
# The machine's name must lead to loopback, too: HyperQueue's worker connects to it.
ISOLATE = 'ip link set lo up && hostname localhost && ISOLATED=1 exec "$@"'


# Runs a command PROCESSES times, and returns how many seconds that took.
Contender = Callable[[list[str]], float]


def relais(binary: str, command: list[str]) -> float:
    # Each measurement has a new cluster, so no contender shares the machine with the servers of another.
    with ExitStack() as stack:
        os.chdir(stack.enter_context(tempfile.TemporaryDirectory()))
        node = Node(start_relais(stack, binary, SLOTS))

        began = time.perf_counter()
        node.ask("POST", "jobs", {"kind": "exec", "payload": {"command": command}, "array": {"count": PROCESSES}})
        while node.ask("GET", "jobs:count?group_by=state")["groups"].get("succeeded", 0) < PROCESSES:
            time.sleep(0.05)
        seconds = time.perf_counter() - began

        os.chdir("/")
        return seconds


def hyperqueue(slots: int, command: list[str]) -> float:
    from hyperqueue import Job
    from hyperqueue.cluster import LocalCluster, WorkerConfig

    with LocalCluster(worker_config=WorkerConfig(cores=slots)) as cluster:
        client, job = cluster.client(), Job()
        for _ in range(PROCESSES):
            job.program(command, stdout=None, stderr=None)
        began = time.perf_counter()
        client.wait_for_jobs([client.submit(job)])
        return time.perf_counter() - began


def xargs(at_once: int, command: list[str]) -> float:
    began = time.perf_counter()
    subprocess.run(["xargs", "-P", str(at_once), "-n", "1", *command], input=b"1\n" * PROCESSES, capture_output=True, check=True)
    return time.perf_counter() - began


def find_contenders() -> dict[str, Contender]:
    at_once = 2 * (os.cpu_count() or 1)
    contenders: dict[str, Contender] = {
        "Relais": partial(relais, program(os.environ.get("RELAIS_BIN", "relais"))),
        f"xargs -P {at_once}": partial(xargs, at_once),
    }
    if "RELEASED_BIN" in os.environ:
        contenders["released Relais"] = partial(relais, program(os.environ["RELEASED_BIN"]))

    if importlib.util.find_spec("hyperqueue"):
        contenders |= {f"HyperQueue, {slots} slots": partial(hyperqueue, slots) for slots in (at_once, 3 * SLOTS)}
    else:
        print("skipping HyperQueue, which isn't installed")
    return contenders


def main() -> None:
    if "ISOLATED" not in os.environ:
        isolated = ["unshare", "--map-root-user", "--net", "--uts", "sh", "-c", ISOLATE, "sh"]
        os.execvp("unshare", [*isolated, sys.executable, *sys.argv])
    rounds = int(sys.argv[1]) if sys.argv[1:] else 3
    contenders = find_contenders()

    for command in COMMANDS:
        rates: dict[str, list[float]] = {name: [] for name in contenders}
        for _ in range(rounds):
            for name, run in contenders.items():
                rates[name].append(PROCESSES / run(command))
        for name, each in rates.items():
            print(f"`{' '.join(command)}`, {name}: {statistics.median(each):,.0f}/s ({min(each):,.0f}–{max(each):,.0f})")


if __name__ == "__main__":
    main()
