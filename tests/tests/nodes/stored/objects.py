"""Creates nodes, jobs, schedules, runs and services, and leaves work half done. `carry_on.rs` ends that work."""

import os
import shutil
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from released_node import ROOT, Node, until

Ids = dict[str, str]

# Fails in its first attempt. It succeeds in a later one only if all of its data is there.
RESUMING_SCRIPT = """
[ -s "$RELAIS_CHECKPOINT_FILE" ] || { echo "page-7 $NAMED" > "$RELAIS_CHECKPOINT_FILE"; echo stopped; exit 3; }
[ "$(cat "$RELAIS_CHECKPOINT_FILE") $(cat input) $OWN" = "page-7 correct-horse content private" ]"""


def submit(node: Node, **spec: Any) -> str:
    return str(node.post("/v1/jobs", {"kind": "noop", "payload": {}, **spec})["id"])


def await_state(node: Node, job: str, state: str) -> str:
    until(f"{job} to be {state}", lambda: node.get(f"/v1/jobs/{job}")["state"] == state)
    return job


def running(node: Node, kind: str) -> list[str]:
    return [job["id"] for job in node.get("/v1/jobs?state=running")["jobs"] if job["kind"] == kind]


def await_question(node: Node, run: str) -> None:
    until("an approval that waits", lambda: node.get(f"/v1/runs/{run}")["steps"]["ask"]["state"] == "waiting")


def lease(node: Node, task: str) -> str:
    """Leases a job of this task, and returns the target of its reports."""
    leases = node.post("/v1/leases", {"tasks": [task], "worker": "w1", "wait": "60s", "lease": "1h"})
    return f"/v1/leases/{leases[0]['lease_id']}"


def write_old_file(path: str) -> None:
    file = ROOT / "files" / path
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text("old\n")
    os.utime(file, (1_700_000_000, 1_700_000_000))


def hand_over(node: Node, to: str) -> None:
    until("a handover", lambda: node.request("POST", "/v1/cluster:handover", {"to": to})[0] == 200)


def create_history(node: Node) -> None:
    """A second node joins, dispatches for a while, and is removed."""
    token = node.post("/v1/tokens", {"kind": "join"})["token"]
    second = Node(node.program, "n2", ROOT / "n2", node.token)
    second.start("--join", node.quic, "--token", token)
    hand_over(node, "n2")
    hand_over(node, "n1")

    node.post("/v1/nodes/n2:drain", {"deadline": "1m"})
    node.run("node", "remove", "n2")
    second.kill()
    node.call("PATCH", "/v1/nodes/n1", {"labels": {"rack": "r7"}})


def unreserved_token(node: Node, kind: str) -> str:
    token = node.post("/v1/tokens", {"kind": "join", kind: True})
    # Older releases don't know this field.
    if token.get("reserved"):
        token = node.post("/v1/tokens", {"kind": "join", kind: True, "reserved": False})
    return str(token["token"])


def create_worker_only_node(node: Node) -> None:
    """It joins and stops, but stays a member."""
    token = unreserved_token(node, "worker_only")
    worker = Node(node.program, "n3", ROOT / "n3", node.token)
    worker.start("--worker-only", "--join", node.quic, "--token", token)

    node.post("/v1/nodes/n3:drain")
    worker.kill()


def create_tokens(node: Node) -> dict[str, str]:
    node.token = node.post("/v1/tokens", {"role": "admin", "name": "admin"})["token"]
    limited = node.post("/v1/tokens", {"role": "submit", "name": "limited", "queues": ["etl-*"], "ttl": "300d"})
    node.post("/v1/tokens", {"role": "run", "name": "starter"})
    revoked = node.post("/v1/tokens", {"role": "read", "name": "revoked"})
    node.call("DELETE", f"/v1/tokens/{revoked['id']}")
    return {"admin": node.token, "limited": limited["token"], "revoked": revoked["token"]}


def create_definitions(node: Node, url: str) -> None:
    # What is still to be sent has its URL in this secret, so that a test can have it sent to a receiver of its own.
    node.call("PUT", "/v1/secrets/receiver", {"value": f"{url}/puts-off"})
    node.call("PUT", "/v1/secrets/signing", {"value": "whsec_" + "c2lnbmluZy1rZXktb2YtdGhlLXRlc3Rz"})
    node.call("PUT", "/v1/secrets/password", {"value": "correct-horse", "queues": ["default"], "nodes": {"node": "n1"}})
    node.call("PUT", "/v1/secrets/deleted", {"value": "no longer there"})
    node.call("DELETE", "/v1/secrets/deleted")
    node.post("/v1/secrets:rotate-key")

    write_old_file("inbox/old.csv")
    (ROOT / "files/expected").mkdir()
    shutil.copytree(Path(__file__).with_name("project"), ROOT / "project")
    node.run("apply", str(ROOT / "project"), "--env", "prod")
    node.call("PUT", "/v1/channels/chat", {"type": "slack", "url": {"secret": "receiver"}, "queues": ["etl-*"]})
    node.call("PATCH", "/v1/cluster/settings", {"name": "pins", "retention": "30d", "resources": "licence=2"})

    limits = {"concurrency": 3, "rate": {"count": 100, "per": "1s"}, "retention": {"count": 50}, "alert": {"to": ["ops"]}}
    node.call("PUT", "/v1/queues/held", limits)
    node.post("/v1/queues/held:pause")
    node.call("PUT", "/v1/queues/deleted", {"weight": 5})
    node.call("DELETE", "/v1/queues/deleted")


def create_ended_jobs(node: Node, url: str) -> Ids:
    payload = {"command": ["sh", "-c", RESUMING_SCRIPT], "env": {"OWN": "private", "NAMED": {"secret": "password"}}}
    files = [{"path": "input", "content": "content"}]
    failed = submit(node, kind="exec", name="resuming", payload=payload, files=files, grace="2s", alert={"to": ["ops"]})
    await_state(node, failed, "failed")

    notify = {"webhook": {"url": f"{url}/takes", "secret": "whsec_" + "b3duLWtleS1vZi1vbmUtd2ViaG9vaw=="}}
    follows = {"kind": "noop", "payload": {}, "name": "follow-up"}
    succeeded = submit(node, labels={"team": "data"}, metadata={"a": [1]}, notify=notify, on_complete=follows)
    until("a delivery", lambda: "delivered" in str(node.get(f"/v1/jobs/{succeeded}")["notify"]))
    by_secrets = {"webhook": {"url": {"secret": "receiver"}, "secret": {"secret": "signing"}}}
    undelivered = await_state(node, submit(node, notify=by_secrets), "succeeded")

    cancelled = submit(node, queue="held")
    node.post(f"/v1/jobs/{cancelled}:cancel", {"reason": "not needed"})
    soon = datetime.now(UTC) + timedelta(seconds=2)
    await_state(node, submit(node, queue="held", expires_at=soon.isoformat()), "expired")
    await_state(node, submit(node, payload={"sleep": "1m"}, timeout="100ms"), "failed")
    node.call("DELETE", f"/v1/jobs/{await_state(node, submit(node), 'succeeded')}")

    node.call("PUT", "/v1/queues/rated", {"rate": {"count": 5, "per": "1h"}})
    await_state(node, submit(node, queue="rated"), "succeeded")
    return {"failed": failed, "undelivered": undelivered}


def create_unused_file(node: Node) -> None:
    """The file of a job is stored before the job, which the ledger then refuses."""
    files = [{"path": "unused", "content": "no job needs this"}]
    unique = {"key": "only", "on_conflict": "reject"}
    job = {"kind": "exec", "payload": {"command": ["true"]}, "files": files, "unique": unique}
    status, _ = node.request("POST", "/v1/jobs", job)
    if status != 409:
        raise RuntimeError(f"a job whose unique key is held got the status {status}")


def create_open_jobs(node: Node) -> Ids:
    keyed = submit(node, queue="held", idempotency_key="once", priority=70)
    unique = submit(node, queue="held", unique={"key": "only", "for": "30d"}, concurrency={"key": "k", "limit": 1})
    dependent = submit(node, depends_on=[{"id": keyed}])
    array = {"kind": "noop", "payload": {}, "queue": "held", "array": {"inputs": ["a", "b", "c"]}}
    group = node.post("/v1/jobs", array)["group"]
    after_group = submit(node, kind="exec", payload={"command": ["true"]}, depends_on=[{"id": group}])

    submit(node, delay="300d", alert={"to": ["ops"], "late": "1d"})
    submit(node, kind="exec", queue="parked", payload={"command": ["true"], "image": "example/tool"}, delay="300d")
    container = {"image": "example/tool", "mounts": ["/srv/models:/model:ro"], "shm_size": "1GiB"}
    submit(node, kind="exec", queue="parked", payload=container, delay="300d")
    retry = {"max_attempts": 2, "initial_interval": "1d", "maximum_interval": "1d", "jitter": "none"}
    retrying = submit(node, payload={"fail_times": 1}, retry=retry)
    await_state(node, retrying, "retrying")
    requires = {"resources": {"gpu": 1, "licence": 1}, "labels": {"rack": "r7"}}
    sleeping = await_state(node, submit(node, payload={"sleep": "1h"}, requires=requires), "running")

    external = submit(node, kind="external", payload={"n": 6}, requires={"task": "slow"})
    reports = lease(node, "slow")
    output = {"offset": 0, "pieces": [{"stream": "stdout", "text": "half\n"}]}
    node.post(f"{reports}:heartbeat", {"checkpoint": "row-3", "output": output})
    return {
        "keyed": keyed, "unique": unique, "dependent": dependent, "group": group, "after_group": after_group,
        "sleeping": sleeping, "external": external, "lease": reports,
    }


def create_schedules(node: Node) -> None:
    # The second run waits for the first one, which waits in its paused queue.
    node.post("/v1/schedules/nightly:trigger", {"time": "2024-02-29T01:30:00Z"})
    node.post("/v1/schedules/nightly:trigger")

    noop = {"kind": "noop", "payload": {}}
    node.call("PUT", "/v1/schedules/often", {"every": "1s", "job": noop})
    until("a firing", lambda: node.get("/v1/schedules/often/firings")["firings"])
    node.post("/v1/schedules/often:pause")
    node.call("PUT", "/v1/schedules/deleted", {"cron": "@yearly", "job": noop})
    node.call("DELETE", "/v1/schedules/deleted")

    write_old_file("from/old")
    source = {"connection": "disk", "path": "from/", "modified": {"since": "last_success"}}
    job = {"kind": "copy", "payload": {"from": source, "to": {"connection": "disk", "path": "to/"}}}
    node.call("PUT", "/v1/schedules/increments", {"cron": "0 0 29 2 *", "job": job})
    await_state(node, node.post("/v1/schedules/increments:trigger")["id"], "succeeded")
    # Now only the mark tells that this file was copied.
    (ROOT / "files/to/old").unlink()


def create_runs(node: Node) -> Ids:
    def start(workflow: str, body: Any = None, key: str = "") -> str:
        return str(node.call("POST", f"/v1/workflows/{workflow}:run", body or {}, key)["id"])

    for_each = start("squares", {"params": {"word": "first"}}, key="squares-once")
    node.post(f"{lease(node, 'square')}:complete", {"result": 1})
    # The open run keeps the first version and its file.
    project = ROOT / "project"
    (project / "report.sh").write_text("exit 1\n")
    workflows = project / "workflows.yaml"
    workflows.write_text(workflows.read_text().replace("The first version.", "The second version."))
    node.run("apply", str(project), "--env", "prod")

    waiting, continued, rejected, approved, cancelled = (start("release") for _ in range(5))
    for run in [waiting, continued, rejected, approved, cancelled]:
        await_question(node, run)
    node.post(f"/v1/runs/{approved}:approve", {"step": "ask", "comment": "fine"})
    await_state(node, approved, "succeeded")
    node.post(f"/v1/runs/{cancelled}:cancel", {"reason": "a mistake"})
    await_state(node, cancelled, "cancelled")
    for run in [continued, rejected]:
        node.post(f"/v1/runs/{run}:reject", {"step": "ask", "comment": "not yet"})
        await_state(node, run, "failed")
    node.post(f"/v1/runs/{continued}:retry")
    await_question(node, continued)

    node.post("/v1/workflows/daily:backfill", {"from": "2024-01-01", "to": "2026-01-02", "parallel": 1})
    until("the run of a file", lambda: node.get("/v1/runs?workflow=inbox&state=succeeded")["runs"])
    return {"for_each": for_each, "waiting": waiting, "continued": continued, "rejected": rejected}


def create_services(node: Node) -> None:
    def is_healthy() -> bool:
        return all(service["status"] == "healthy" for service in node.get("/v1/services")["services"])

    until("healthy services", is_healthy)
    node.post("/v1/services/companion:restart")
    until("healthy services", is_healthy)
    node.call("PUT", "/v1/services/stopped", {"command": ["sleep", "100000"], "port": 8080, "count": "every"})
    node.post("/v1/services/stopped:stop")
    until("its stop", lambda: len(running(node, "exec")) == 3)


def create_cluster(node: Node, url: str) -> dict[str, str]:
    """Creates the nodes and definitions, and returns the tokens by name. `url` is the receiver's."""
    tokens = create_tokens(node)
    create_history(node)
    create_worker_only_node(node)
    create_definitions(node, url)
    return tokens


def create_all(node: Node, url: str) -> Ids:
    """Returns the ids of the open work by name."""
    create_schedules(node)
    ids = create_ended_jobs(node, url) | create_open_jobs(node) | create_runs(node)
    create_unused_file(node)
    create_services(node)
    return ids
