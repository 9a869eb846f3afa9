#!/usr/bin/env python3
"""Times small tasks from Node.js in Relais, over plain HTTP, and in BullMQ.

Usage: RELAIS_BIN=target/release/relais [RELAIS_RELEASED=RELEASES] NODE_PATH=FOLDER/node_modules benches/node_tasks.py [ROUNDS]

With RELEASES, the program RELEASES/0.7.0/relais is measured, too.

It needs `npm install bullmq ioredis` in FOLDER, and `redis-server` on the PATH. Relais has three nodes, and BullMQ has one
Redis with `appendfsync always`. One process has 32 callers and works on up to 100 tasks at once. Both store each result.
"""

from __future__ import annotations

import signal
import subprocess
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from servers import free_ports, program, server, start_relais
from turns import Turn, relais_programs, requested_rounds, take_turns

CLIENT = Path(__file__).resolve().with_suffix(".mjs")


def run_client(contender: str, port: int) -> dict[str, float]:
    output = subprocess.check_output([program("node"), CLIENT, contender, str(port)], timeout=600)
    return {"tasks/s": float(output)}


def relais(binary: str, leases: str, stack: ExitStack) -> dict[str, float]:
    return run_client(leases, start_relais(stack, binary))


def bullmq(stack: ExitStack) -> dict[str, float]:
    (port,) = free_ports(1)
    redis = f"redis-server --bind 127.0.0.1 --port {port} --appendonly yes --appendfsync always".split()
    stack.enter_context(server(redis, ["redis-cli", "-p", str(port), "ping"], signal.SIGTERM))
    return run_client("bullmq", port)


if __name__ == "__main__":
    rounds = requested_rounds(__doc__)
    programs = relais_programs()
    contenders: dict[str, Turn] = {name: partial(relais, binary, "whole") for name, binary in programs.items()}
    contenders["relais, brief leases"] = partial(relais, programs["relais"], "brief")
    contenders["bullmq"] = bullmq
    take_turns(contenders, rounds)
