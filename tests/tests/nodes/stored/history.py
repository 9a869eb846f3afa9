"""Has retention delete runs and a job, and marks a step as done. `history.rs` uses what is left of them."""

from objects import Ids, await_state, submit
from pipelines import await_step, start
from released_node import Node, until


def create_all(node: Node) -> Ids:
    # Retention spares the last five runs, so two of these seven become summaries.
    node.post("/v1/workflows/summarized:backfill", {"from": "2025-03-01", "to": "2025-03-07", "parallel": 1})
    deleted = submit(node, queue="brief", idempotency_key="outlives-its-job")

    marked = await_state(node, start(node, "marked"), "failed")
    node.post(f"/v1/runs/{marked}:mark-done", {"steps": ["count"], "note": "counted", "results": {"count": 412}})
    await_step(node, marked, "report", "queued")
    return {"deleted": deleted, "marked": marked}


def await_retention(node: Node, ids: Ids) -> None:
    def count_summaries() -> int:
        return sum(not run["stored"] for run in node.get("/v1/runs:history?workflow=summarized")["runs"])

    until("two summaries", lambda: count_summaries() == 2)
    until("the deletion of a job", lambda: node.request("GET", f"/v1/jobs/{ids['deleted']}")[0] == 404)
