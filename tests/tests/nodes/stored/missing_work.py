"""Leaves alerts about missed runs and a failed task call, and a deleted node's overrides. `missing_work.rs` uses them."""

import time

from objects import Ids, await_state, lease, submit
from released_node import Node, until
from workers import join


def miss_runs(node: Node) -> None:
    """After an outage, `missed: skip` starts only the newest five runs. This restarts the node, so no job may be running."""
    # A later success would close the alert.
    node.post("/v1/queues/ticks:pause")
    job = {"kind": "noop", "payload": {}, "queue": "ticks", "requires": {"slots": 0}}
    schedule = {"every": "1s", "missed": "skip", "overlap": "allow", "alert": {"to": ["ops"]}, "job": job}
    node.call("PUT", "/v1/schedules/interrupted", schedule)
    until("a run", lambda: node.get("/v1/schedules/interrupted/firings")["firings"])

    node.kill()
    time.sleep(10)
    node.start()
    until("the alert about missed runs", lambda: node.get("/v1/alerts?target=schedule/interrupted")["alerts"])
    node.call("PUT", "/v1/schedules/interrupted", {**schedule, "every": "300d"})


def fail_one_call(node: Node) -> None:
    """The success of a call with other arguments leaves the alert open."""
    task = {"kind": "external", "queue": "calls", "requires": {"task": "charge"}, "alert": {"to": ["ops"]}}
    failed = submit(node, **task, payload={"args": [1]})
    node.post(f"{lease(node, 'charge')}:fail", {"error": {"message": "the card was declined"}, "retryable": False})
    await_state(node, failed, "failed")

    submit(node, **task, payload={"args": [2]})
    node.post(f"{lease(node, 'charge')}:complete")


def delete_node_with_overrides(node: Node) -> None:
    worker = join(node, "n8", "worker-only")
    node.call("PATCH", "/v1/nodes/n8", {"labels": {"city": "Zürich"}, "slots": 3})
    node.post("/v1/nodes/n8:drain")
    node.run("node", "remove", "n8")
    worker.kill()


def create_all(node: Node) -> Ids:
    fail_one_call(node)
    delete_node_with_overrides(node)

    job = {"kind": "noop", "payload": {}, "queue": "held"}
    return {"followed": node.call("POST", "/v1/jobs", job, prefer="alert=delayed")["id"]}
