#!/usr/bin/env python3
"""Kills all nodes of a cluster with a million queued jobs, and times their start until a submit is acknowledged.

Usage: RELAIS_BIN=target/release/relais [RELAIS_RELEASED=RELEASES] benches/restart.py [ROUNDS]

With RELEASES, the program RELEASES/0.9.0/relais is measured, too.
"""

from __future__ import annotations

import time
from contextlib import ExitStack
from functools import partial

from local_cluster import NAMES, LocalCluster, until
from turns import relais_programs, requested_rounds, take_turns

JOBS = 1_000_000
BATCH = 2_000
JOB = {"kind": "noop", "payload": {}, "queue": "bench", "name": "a job of about a hundred bytes, as they are"}


def restart(binary: str, stack: ExitStack) -> dict[str, float]:
    cluster = LocalCluster(stack, binary, slots=0)
    for _ in range(JOBS // BATCH):
        cluster.ask("POST", "jobs:batch", [JOB] * BATCH)

    cluster.kill()
    began = time.monotonic()
    for name in NAMES:
        cluster.start(name)
    until("a submit", lambda: cluster.ask("POST", "jobs", {**JOB, "idempotency_key": "first"}))
    seconds = time.monotonic() - began

    counts = cluster.ask("GET", "jobs:count?group_by=state")["groups"]
    assert counts["queued"] == JOBS + 1, counts
    return {"ms": seconds * 1_000}


if __name__ == "__main__":
    take_turns({name: partial(restart, binary) for name, binary in relais_programs().items()}, requested_rounds(__doc__))
