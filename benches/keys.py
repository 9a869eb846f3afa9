#!/usr/bin/env python3
"""Weighs what the idempotency key of a deleted job keeps on the disk of a node, and in its memory.

Usage: RELAIS_BIN=target/release/relais [RELAIS_RELEASED=RELEASES] benches/keys.py [ROUNDS]

Jobs with random keys run, and retention deletes them. The cluster is weighed after a first part of them and at the end, so
that fixed costs drop out. The disk is that of both databases, without the log, which has a fixed length.
"""

from __future__ import annotations

import time
import uuid
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from local_cluster import NAMES, LocalCluster, size_of, until
from turns import relais_programs, requested_rounds, take_turns

FIRST_JOBS = 100_000
MEASURED_JOBS = 400_000
BATCH = 1_000
# At a steady pace, retention keeps up, and the waiting jobs are equally many whenever the cluster is weighed.
JOBS_PER_SECOND = 5_000
# The allocator gives the memory of deleted jobs back only gradually.
SETTLING_SECONDS = 25


def run_and_weigh(cluster: LocalCluster, jobs: int) -> tuple[float, float]:
    began = time.monotonic()
    for done in range(0, jobs, BATCH):
        time.sleep(max(0, began + done / JOBS_PER_SECOND - time.monotonic()))
        batch = [{"kind": "noop", "payload": {}, "idempotency_key": str(uuid.uuid4())} for _ in range(BATCH)]
        # A busy machine can cause an election. The keys make it safe to send the batch again.
        until("an answer to the batch", partial(cluster.ask, "POST", "jobs:batch", batch))

    def has_no_jobs() -> bool:
        return not cluster.ask("GET", "jobs?limit=1")["jobs"]

    until("the deletion of all jobs", has_no_jobs)
    time.sleep(SETTLING_SECONDS)
    disk = sum(size_of(Path(name, "journal/current/checkpoints")) for name in NAMES)
    return disk / len(NAMES), sum(cluster.memory(name) for name in NAMES) / len(NAMES)


def weigh(binary: str, stack: ExitStack) -> dict[str, float]:
    cluster = LocalCluster(stack, binary, slots=256)
    cluster.ask("PATCH", "cluster/settings", {"retention": "1s"})

    disk_before, memory_before = run_and_weigh(cluster, FIRST_JOBS)
    disk, memory = run_and_weigh(cluster, MEASURED_JOBS)
    return {"bytes of disk": (disk - disk_before) / MEASURED_JOBS, "bytes of memory": (memory - memory_before) / MEASURED_JOBS}


if __name__ == "__main__":
    take_turns({name: partial(weigh, binary) for name, binary in relais_programs().items()}, requested_rounds(__doc__))
