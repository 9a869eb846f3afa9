"""Leaves failure streaks, retries that wait for another node, and ephemeral nodes. `workers.rs` ends that work.

    n4  runs two attempts; it is on probation for one queue, and suspended for another
    n5  is ephemeral and unfit
    n6  is ephemeral, and was lost with an attempt

None of them returns when the archive is opened.
"""

from typing import Any

from objects import Ids, await_state, submit, unreserved_token
from pipelines import start
from released_node import ROOT, Node, until

POOL = {"pool": "mixed"}


def join(node: Node, name: str, kind: str, *more: str) -> Node:
    token = unreserved_token(node, kind.replace("-", "_"))
    worker = Node(node.program, name, ROOT / name, node.token)
    worker.start(f"--{kind}", "--join", node.quic, "--token", token, *more)
    until(f"{name} to be online", lambda: node.get(f"/v1/nodes/{name}")["status"] == "online")
    return worker


def script(node: Node, text: str, **spec: Any) -> str:
    return submit(node, kind="exec", payload={"command": ["sh", "-c", text]}, **spec)


def start_long_job(node: Node, requires: dict[str, Any], **spec: Any) -> str:
    """Only its first attempt is long."""
    job = script(node, '[ "$RELAIS_ATTEMPT" -gt 1 ] || exec sleep 3600', queue="long", requires=requires, **spec)
    return await_state(node, job, "running")


def await_ended_attempt(node: Node, job: str) -> None:
    until("the end of an attempt", lambda: any(each["outcome"] for each in node.get(f"/v1/jobs/{job}")["attempts"]))


def fail_on_n4(node: Node, queue: str, max_attempts: int) -> list[str]:
    """Fails five jobs in a row, which starts a probation. They run on n4 because the GPUs of n1 are taken."""
    requires = {"labels": POOL, "resources": {"gpu": 1}}
    retry = {"max_attempts": max_attempts, "initial_interval": "10ms"}
    state = "queued" if max_attempts > 1 else "failed"

    jobs = []
    for _ in range(5):
        job = script(node, '[ "$RELAIS_NODE" != n4 ]', queue=queue, requires=requires, retry=retry)
        await_ended_attempt(node, job)
        jobs.append(await_state(node, job, state))
    return jobs


def suspend_n4(node: Node) -> None:
    def run_one_more() -> Any:
        job = script(node, '[ "$RELAIS_NODE" != n4 ]', queue="suspending", requires={"labels": POOL})
        if node.get(f"/v1/jobs/{job}?wait=60s")["state"] == "succeeded":
            node.call("DELETE", f"/v1/jobs/{job}")
        return node.get("/v1/nodes/n4")["suspended"]

    fail_on_n4(node, "suspending", max_attempts=1)
    until("the suspension of n4", run_one_more)


def continue_on_remaining_nodes(node: Node) -> str:
    """A step for every node failed on n1 alone. Its second round waits in a paused queue."""
    step = {
        "queue": "patches", "placement": "every", "env": {"PATCH": {"secret": "patch"}},
        "run": '[ "$RELAIS_NODE" != n1 ] || [ "$PATCH" = corrected ]',
    }
    node.call("PUT", "/v1/secrets/patch", {"value": "defective"})
    node.call("PUT", "/v1/workflows/patch", {"alert": {"to": ["ops"]}, "steps": {"install": step}})
    run = await_state(node, start(node, "patch"), "failed")

    node.call("PUT", "/v1/secrets/patch", {"value": "corrected"})
    node.post("/v1/queues/patches:pause")
    node.post(f"/v1/runs/{run}:retry")
    return run


def miss_drained_node(node: Node) -> None:
    job = {"kind": "noop", "payload": {}, "queue": "backups", "placement": "every_or_fail", "alert": {"to": ["ops"]}}
    group = node.post("/v1/jobs", job)["group"]
    until("the failure of the group", lambda: node.get(f"/v1/groups/{group}")["state"] == "failed")


def await_alert(node: Node, name: str) -> None:
    until(f"the alert of {name}", lambda: node.get(f"/v1/alerts?target=node/{name}")["alerts"])


def create_all(node: Node) -> Ids:
    settings = {"alert_to": "ops", "max_lease": "1m", "retry_elsewhere": "1h", "ephemeral_timeout": "1h"}
    node.call("PATCH", "/v1/cluster/settings", settings)
    broken = ROOT / "broken"
    join(node, "n4", "worker-only", "--label", "pool=mixed")
    join(node, "n5", "ephemeral", "--health-command", f"test ! -e {broken}")
    vanishing = join(node, "n6", "ephemeral")

    # The label comes to n1 only after this job has started on n4.
    ids = {"long_on_n4": start_long_job(node, {"labels": POOL})}
    node.call("PATCH", "/v1/nodes/n1", {"labels": {"rack": "r7", **POOL}})
    ids["long_on_n1"] = start_long_job(node, {"labels": {"node": "n1"}, "resources": {"gpu": 1}})
    ids["once_on_n4"] = start_long_job(node, {"labels": {"node": "n4"}}, retry={"on_lost": "fail"})
    ids["once_on_n6"] = start_long_job(node, {"labels": {"node": "n6"}}, retry={"on_lost": "fail"})

    ids["patch"] = continue_on_remaining_nodes(node)
    miss_drained_node(node)
    broken.touch()
    suspend_n4(node)
    ids["waiting_retry"] = fail_on_n4(node, "doubtful", max_attempts=2)[0]

    vanishing.kill()
    await_state(node, ids["once_on_n6"], "failed")
    await_alert(node, "n4")
    await_alert(node, "n5")
    return ids
