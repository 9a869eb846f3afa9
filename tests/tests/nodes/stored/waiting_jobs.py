"""Changes jobs while they wait in a paused queue, and stores a failure with a result. `waiting_jobs.rs` ends them."""

import time

from objects import Ids, await_state, lease, submit
from released_node import Node, until


def hold_unique_key(node: Node) -> str:
    """A schedule skips its times, because the returned job holds their key."""
    unique = {"key": "report", "scope": "queue", "on_conflict": "return"}
    holder = submit(node, queue="changed", unique=unique)

    job = {"kind": "noop", "payload": {}, "queue": "changed", "unique": unique}
    node.call("PUT", "/v1/schedules/contested", {"every": "1s", "job": job})
    until("a skipped time", lambda: node.get("/v1/schedules/contested/firings")["firings"])
    node.post("/v1/schedules/contested:pause")
    return holder


def replace_due_job(node: Node) -> str:
    debounce = {"key": "due", "delay": "1s"}
    await_state(node, submit(node, queue="changed", debounce=debounce), "queued")
    # The new job notes how long the old one was due, unless that is zero.
    time.sleep(0.1)
    return submit(node, queue="changed", debounce=debounce)


def fail_with_result(node: Node) -> str:
    job = submit(node, kind="external", requires={"task": "partial"})
    node.post(f"{lease(node, 'partial')}:fail", {"error": {"message": "half of the rows are wrong"}, "result": {"rows": 3}})
    return await_state(node, job, "failed")


def create_all(node: Node) -> Ids:
    node.post("/v1/queues/changed:pause")
    started = submit(node, queue="changed", delay="300d")
    node.post(f"/v1/jobs/{started}:start")
    raised = submit(node, queue="changed", priority=10)
    node.call("PATCH", f"/v1/jobs/{raised}", {"priority": 90})

    node.call("PATCH", "/v1/cluster/settings", {"idempotency_retention": "12h"})
    return {
        "started_early": started, "raised": raised, "key_holder": hold_unique_key(node),
        "due_debounced": replace_due_job(node), "failed_with_result": fail_with_result(node),
    }
