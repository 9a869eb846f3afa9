#!/usr/bin/env python3
"""Times small tasks from Node.js in Relais, over plain HTTP, in BullMQ and in Graphile Worker.

Usage: RELAIS_BIN=target/release/relais [RELAIS_RELEASED=RELEASES] NODE_PATH=FOLDER/node_modules benches/node_tasks.py [ROUNDS]

With RELEASES, the program RELEASES/0.9.0/relais is measured, too.

It needs `npm install bullmq ioredis graphile-worker` in FOLDER, and `redis-server`, `postgres` and `psql` on the PATH. Relais has
three nodes, BullMQ one Redis with `appendfsync always`, and Graphile Worker one PostgreSQL that syncs. One process has 32 callers
and works on up to 100 tasks at once. Graphile Worker does less than the others: it stores no result, and deletes a finished job.
"""

from __future__ import annotations

import os
import signal
import subprocess
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from servers import free_ports, program, server, start_postgres, start_relais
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


def graphile(stack: ExitStack) -> dict[str, float]:
    start_postgres(stack, [])
    return run_client("graphile", int(os.environ["PGPORT"]))


if __name__ == "__main__":
    rounds = requested_rounds(__doc__)
    programs = relais_programs()
    contenders: dict[str, Turn] = {name: partial(relais, binary, "brief") for name, binary in programs.items()}
    contenders["relais, whole leases"] = partial(relais, programs["relais"], "whole")
    contenders["bullmq"] = bullmq
    contenders["graphile"] = graphile
    take_turns(contenders, rounds)
