"""Leaves alerts open, dismissed and silenced. `alerts.rs` resolves them."""

from objects import Ids, submit
from released_node import Node, Receiver, until


def open_alert(node: Node, queue: str, channel: str) -> str:
    """Lets a job fail in this queue, and returns the id of its alert."""
    submit(node, queue=queue, name="bill", payload={"fail_times": 1}, alert={"to": [channel]})
    alerts = until("an alert", lambda: node.get(f"/v1/alerts?target=queue/{queue}")["alerts"])
    return str(alerts[0]["id"])


def create_all(node: Node, url: str) -> Ids:
    node.call("PUT", "/v1/secrets/pager-key", {"value": "0123456789abcdef0123456789abcdef"})
    pager = {"type": "pagerduty", "routing_key": {"secret": "pager-key"}, "url": f"{url}/takes"}
    node.call("PUT", "/v1/channels/pager", pager)
    open_alert(node, "paged", "pager")
    events = until("an event for PagerDuty", lambda: [body for body in Receiver.bodies if "dedup_key" in body])

    node.call("PUT", "/v1/queues/unattended", {"alert": {"to": ["ops"]}})
    submit(node, kind="external", queue="unattended", requires={"task": "unattended"})

    dismissed = open_alert(node, "dismissed", "ops")
    node.post("/v1/alerts:dismiss", {"ids": [dismissed], "note": "billed on paper"})

    node.call("PUT", "/v1/queues/silenced", {"weight": 2})
    node.post("/v1/silences", {"target": "queue/silenced", "duration": "1h", "note": "the database moves"})
    silenced = open_alert(node, "silenced", "ops")
    return {"pager_event": events[0]["dedup_key"], "dismissed_alert": dismissed, "silenced_alert": silenced}


def await_late_work(node: Node) -> None:
    """These alerts open with time alone, which must not happen while a test compares the lists."""
    late = {"expected_file", "worker"}
    until("the alerts of late work", lambda: late <= {alert["work"] for alert in node.get("/v1/alerts")["alerts"]})
