"""Leaves runs with children, followers, waits, SQL and messages half done. `pipelines.rs` ends them."""

from objects import Ids, await_question, await_state, lease, write_old_file
from released_node import ROOT, Node, until

DAY = "2025-03-01T00:00:00Z"
NEXT_DAY = "2025-03-02T00:00:00Z"


def start(node: Node, workflow: str, time: str = DAY) -> str:
    return str(node.post(f"/v1/workflows/{workflow}:run", {"time": time})["id"])


def await_step(node: Node, run: str, step: str, state: str) -> None:
    until(f"the step {step} to be {state}", lambda: node.get(f"/v1/runs/{run}")["steps"][step]["state"] == state)


def create_links(node: Node) -> Ids:
    parent = start(node, "sales")
    node.post(f"{lease(node, 'count')}:complete", {"result": 1})
    until("the second child", lambda: len(node.get("/v1/runs?workflow=region")["runs"]) == 2)

    stock = start(node, "stock")
    await_question(node, stock)
    node.post(f"/v1/runs/{stock}:approve", {"step": "ask"})
    await_state(node, stock, "succeeded")

    return {
        "parent": parent,
        "review": start(node, "review", NEXT_DAY),
        "resting": start(node, "resting"),
        "overdue": start(node, "overdue"),
    }


def create_steps(node: Node) -> Ids:
    write_old_file("meters/old")
    await_state(node, start(node, "meters"), "succeeded")
    # Now only the mark tells that this file was copied.
    (ROOT / "files/loaded/old").unlink()

    (ROOT / "files/shop.db").touch()
    delivery = start(node, "delivery")
    for step in ["large", "fetch", "first"]:
        await_step(node, delivery, step, "succeeded")
    await_step(node, delivery, "tell", "retrying")
    return {"delivery": delivery}


def await_rest(node: Node, ids: Ids) -> None:
    """In a paused cluster, the steps that keep trying change once more: when their next attempt is due."""
    steps = node.get(f"/v1/runs/{ids['delivery']}")["steps"]
    for step in ["tell", "ready"]:
        await_state(node, steps[step]["job"], "queued")


def create_all(node: Node) -> Ids:
    return create_links(node) | create_steps(node)
