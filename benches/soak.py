#!/usr/bin/env python3
"""Gives three nodes every kind of work for a long time, and checks that nothing grows in the second half.

Usage: RELAIS_BIN=target/release/relais benches/soak.py [MINUTES]

Retention and the life of keys are short, so that the cluster is full after ten minutes. The default is 60 minutes.
"""

from __future__ import annotations

import os
import statistics
import sys
import tempfile
import threading
import time
import urllib.request
import uuid
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

from local_cluster import NAMES, LocalCluster, size_of
from servers import Node
from turns import relais_programs

SAMPLE_EVERY_S = 20
# The last quarter may exceed the third by this part.
TOLERANCE = 0.05
SETTINGS = {
    "retention": "1m",
    "idempotency_retention": "10m",
    "summary_retention": "5m",
    "audit_retention_count": "1000",
    "alert_to": "ops",
}
STEPS = {
    "make": {"run": "date > day.txt", "keep": ["day.txt"]},
    "each": {"needs": ["make"], "for_each": [1, 2], "run": "cat day.txt"},
    "child": {"needs": ["each"], "workflow": "child"},
    "store": {"needs": ["child"], "sql": {"connection": "db", "query": "create table if not exists days (day text)"}},
    "tell": {"needs": ["store"], "message": {"to": ["ops"], "text": "done"}},
}


class Receiver(BaseHTTPRequestHandler):
    """Takes webhooks, alerts and the requests of `http` jobs."""

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.send_response(204)
        self.end_headers()

    do_GET = do_POST

    def log_message(self, format: str, *args: Any) -> None:
        pass


def define(cluster: LocalCluster, url: str) -> None:
    folder = Path("files").resolve()
    folder.mkdir()
    (folder / "in.txt").write_text("some text")
    (folder / "db.sqlite").touch()

    definitions: dict[str, object] = {
        "secrets/password": {"value": "correct horse"},
        "channels/ops": {"type": "webhook", "url": url},
        "connections/files": {"type": "file", "path": str(folder)},
        "connections/db": {"type": "sqlite", "path": str(folder / "db.sqlite")},
        "workflows/child": {"steps": {"pause": {"wait": "1s"}}},
        "workflows/parent": {"on": {"schedule": {"cron": "*/10 * * * * *"}}, "steps": STEPS},
        "workflows/follower": {"on": {"after": ["parent"]}, "steps": {"only": {"run": "true"}}},
        "schedules/tick": {"every": "2s", "job": {"kind": "noop", "payload": {}}},
        "services/clock": {"command": ["sh", "-c", "while date; do sleep 5; done"], "healthy_for": "1s"},
    }
    for path, body in definitions.items():
        cluster.ask("PUT", path, body)
    cluster.ask("PATCH", "cluster/settings", SETTINGS)


def tasks(node: Node) -> None:
    batch = [{"kind": "external", "queue": "tasks", "payload": 1, "idempotency_key": str(uuid.uuid4())} for _ in range(50)]
    node.ask("POST", "jobs:batch", batch)

    leases = node.ask("POST", "leases", {"queues": ["tasks"], "max": 100})
    reports = [{"lease_id": lease["lease_id"], "action": "complete", "body": {"result": 2}} for lease in leases]
    if reports:
        node.ask("POST", "leases:batch", {"reports": reports})


def jobs(node: Node, url: str) -> None:
    new = str(uuid.uuid4())
    noop = {"kind": "noop", "payload": {}}
    specs = [
        {"kind": "exec", "payload": {"command": ["echo", new], "env": {"PASSWORD": {"secret": "password"}}}},
        {"kind": "http", "payload": {"url": url}, "notify": {"webhook": {"url": url}}},
        {"kind": "noop", "payload": {"fail_times": 1}, "retry": {"max_attempts": 2}, "on_complete": noop},
        {**noop, "array": {"count": 5}, "idempotency_key": new},
        {**noop, "share": new, "labels": {"order": new}, "concurrency": {"key": new, "limit": 1}},
        {**noop, "unique": {"key": new, "for": "30s"}},
        {**noop, "debounce": {"key": "index", "delay": "3s", "max_wait": "10s"}},
    ]
    for spec in specs:
        node.ask("POST", "jobs", spec)


def rare_work(node: Node) -> None:
    for failures in [1, 0]:
        node.ask("POST", "jobs?wait=1m", {"kind": "noop", "name": "flaky", "payload": {"fail_times": failures}})
    copy = {"from": {"connection": "files", "path": "in.txt"}, "to": {"connection": "files", "path": "out.txt"}}
    node.ask("POST", "jobs", {"kind": "copy", "payload": copy})
    node.ask("POST", "services/clock:restart", {})
    for path in ["jobs?limit=200", "runs", "alerts", "queues"]:
        node.ask("GET", path)


def repeat(work: Callable[[Node], None], every_s: float, cluster: LocalCluster, errors: Counter[str]) -> None:
    while True:
        for name in NAMES:
            began, node = time.monotonic(), cluster.connect(name)
            try:
                work(node)
            except (OSError, RuntimeError) as error:
                errors[f"{error!s:.200}"] += 1
            node.connection.close()
            time.sleep(max(0, began + every_s - time.monotonic()))


def sample(cluster: LocalCluster) -> dict[str, float]:
    def series(name: str) -> int:
        with urllib.request.urlopen(f"http://127.0.0.1:{cluster.http[name]}/metrics", timeout=60) as response:
            return sum(not line.startswith(b"#") for line in response)

    measures: dict[str, Callable[[str], float]] = {
        "memory, MB": lambda name: cluster.memory(name) / 1e6,
        "journal, MB": lambda name: size_of(Path(name, "journal")) / 1e6,
        "output, MB": lambda name: size_of(Path(name, "output")) / 1e6,
        "descriptors": cluster.descriptors,
        "series of metrics": series,
    }
    return {what: statistics.mean(map(measure, NAMES)) for what, measure in measures.items()}


def report(samples: list[dict[str, float]]) -> bool:
    """Prints the mean of each quarter of the time. Returns whether all figures are level."""
    length, is_level = len(samples) // 4, True
    for what in samples[0]:
        means = [statistics.mean(one[what] for one in samples[length * part :][:length]) for part in range(4)]
        grows = means[3] > means[2] * (1 + TOLERANCE)
        is_level &= not grows
        print(f"{what:20}", *(f"{mean:8.1f}" for mean in means), "grows" if grows else "level")
    return is_level


def main(minutes: float) -> int:
    binary = relais_programs()["relais"]
    with ExitStack() as stack:
        os.chdir(stack.enter_context(tempfile.TemporaryDirectory()))
        cluster = LocalCluster(stack, binary, slots=8)
        receiver = ThreadingHTTPServer(("127.0.0.1", 0), Receiver)
        url = f"http://127.0.0.1:{receiver.server_port}/"
        threading.Thread(target=receiver.serve_forever, daemon=True).start()
        define(cluster, url)

        errors: Counter[str] = Counter()
        for work, every_s in [(tasks, 0.5), (lambda node: jobs(node, url), 1.0), (rare_work, 30.0)]:
            threading.Thread(target=repeat, args=(work, every_s, cluster, errors), daemon=True).start()

        samples, began = [], time.monotonic()
        while time.monotonic() - began < minutes * 60:
            time.sleep(SAMPLE_EVERY_S)
            samples.append(sample(cluster))
            print(f"{(time.monotonic() - began) / 60:5.1f} min", *(f"{one:7.1f}" for one in samples[-1].values()), flush=True)

        print("stored jobs:", cluster.ask("GET", "jobs:count?group_by=state")["groups"])
        print("failed requests:", dict(errors))
        return 0 if report(samples) and not errors else 1


if __name__ == "__main__":
    sys.exit(main(float(sys.argv[1]) if sys.argv[1:] else 60))
