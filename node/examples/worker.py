#!/usr/bin/env python3
"""An external worker that needs no library: worker.py http://HOST:7700[,http://HOST2:7700…] QUEUE

It runs one job at a time in a child process. SIGTERM lets that job finish. RELAIS_TOKEN has the API token, if one is needed.
"""

from __future__ import annotations

import http.client
import json
import math
import multiprocessing
import os
import signal
import socket
import sys
import threading
import time
import urllib.error
import urllib.request
import uuid
from multiprocessing.connection import Connection
from typing import Any

# In seconds.
LEASE, HEARTBEAT, WAIT = 30, 2, 5


def work(payload: Any) -> Any:
    """Your code: it returns the result, or raises."""
    return {"sum": sum(payload["numbers"])}


def call(path: str, body: object, deadline: float = math.inf) -> tuple[int, Any]:
    """Asks the nodes in turn. After the deadline it answers like a lease that has ended."""
    headers = {"Content-Type": "application/json", "Idempotency-Key": str(uuid.uuid4())}
    if token := os.environ.get("RELAIS_TOKEN"):
        headers["Authorization"] = f"Bearer {token}"
    while time.monotonic() < deadline:
        request = urllib.request.Request(f"{nodes[0]}/v1/leases{path}", json.dumps(body).encode(), headers)
        try:
            with urllib.request.urlopen(request, timeout=2 * WAIT) as answer:
                return answer.status, json.load(answer)
        except urllib.error.HTTPError as error:
            if error.code < 500:
                return error.code, error.read().decode()
        except (OSError, http.client.HTTPException):
            pass
        nodes.append(nodes.pop(0))
        time.sleep(0.1)
    return 409, "no node has answered"


def run(payload: Any, pipe: Connection, timeout: float) -> None:
    def exit_without_lease() -> None:
        """The parent sends the end of the lease after each heartbeat. So this also ends the job if the parent dies."""
        end, limit = time.monotonic(), time.monotonic() + timeout
        while pipe.poll(max(0, min(end, limit) - time.monotonic())):
            end = pipe.recv()
        os._exit(1)

    threading.Thread(target=exit_without_lease, daemon=True).start()
    try:
        pipe.send((":complete", {"result": json.loads(json.dumps(work(payload), allow_nan=False))}))
    except Exception as error:  # noqa: BLE001 - whatever the work raises is its outcome
        pipe.send((":fail", {"error": {"type": type(error).__name__, "message": str(error)}}))


def attend(lease: Any, asked_at: float) -> None:
    path, (ours, theirs), end = f"/{lease['lease_id']}", multiprocessing.Pipe(), asked_at + LEASE
    timeout = (lease.get("timeout_ms") or math.inf) / 1000
    child = multiprocessing.get_context("fork").Process(target=run, args=(lease["job"]["payload"], theirs, timeout))
    ours.send(end)
    child.start()
    theirs.close()
    report: tuple[str, object] = (":release", {})
    try:
        while not ours.poll(HEARTBEAT):
            sent_at = time.monotonic()
            status, answer = call(f"{path}:heartbeat", {}, end)
            # Work that has finished in the meantime is reported anyway, because a late result may still count.
            if (status != 200 or answer["cancel_requested"]) and not ours.poll():
                break
            end = sent_at + LEASE
            if not ours.poll():
                ours.send(end)
        else:
            report = ours.recv()
    except (EOFError, OSError):
        report = (":fail", {"error": {"message": "its process has died, or was stopped at its time limit"}})
    child.kill()
    child.join()
    status, answer = call(path + report[0], report[1])
    if status not in (200, 409):
        call(f"{path}:fail", {"error": {"message": f"the result was refused: {answer}"}, "retryable": False})


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    nodes, stopping = sys.argv[1].split(","), threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    ask = {"worker": socket.gethostname(), "queues": [sys.argv[2]], "wait": f"{WAIT}s", "lease": f"{LEASE}s"}
    while not stopping.is_set():
        now = time.monotonic()
        code, leases = call("", ask, now + 3 * WAIT)
        if code not in (200, 409):
            sys.exit(leases)
        for one in leases if code == 200 else []:
            attend(one, now)
