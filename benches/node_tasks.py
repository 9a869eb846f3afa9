#!/usr/bin/env python3
"""Times small tasks from Node.js in Relais, BullMQ and Graphile Worker, each through its own library.

Usage: RELAIS_BIN=target/release/relais NODE_PATH=FOLDER/node_modules benches/node_tasks.py [ROUNDS]

It needs `npm install bullmq ioredis graphile-worker` in FOLDER, and `redis-server`, `postgres` and `psql` on the PATH. Relais has
three nodes, BullMQ one Redis with `appendfsync always`, and Graphile Worker one PostgreSQL that syncs. There are 32 callers,
and up to 100 tasks run at once. Graphile Worker does less than the others: it stores no result, and deletes a finished job.
"""

from __future__ import annotations

import os
import signal
import subprocess
from contextlib import ExitStack
from pathlib import Path

from servers import free_ports, program, server, start_postgres, start_relais
from turns import requested_rounds, take_turns

CLIENT = Path(__file__).resolve().with_suffix(".mjs")


def run_client(contender: str, port: int) -> dict[str, float]:
    output = subprocess.check_output([program("node"), CLIENT, contender, str(port)], timeout=600)
    return {"tasks/s": float(output)}


def relais(stack: ExitStack) -> dict[str, float]:
    return run_client("relais", start_relais(stack, program(os.environ.get("RELAIS_BIN", "relais"))))


def bullmq(stack: ExitStack) -> dict[str, float]:
    (port,) = free_ports(1)
    redis = f"redis-server --bind 127.0.0.1 --port {port} --appendonly yes --appendfsync always".split()
    stack.enter_context(server(redis, ["redis-cli", "-p", str(port), "ping"], signal.SIGTERM))
    return run_client("bullmq", port)


def graphile(stack: ExitStack) -> dict[str, float]:
    start_postgres(stack, [])
    return run_client("graphile", int(os.environ["PGPORT"]))


if __name__ == "__main__":
    take_turns({"relais": relais, "bullmq": bullmq, "graphile": graphile}, requested_rounds(__doc__))
