"""Leaves same-named cursors in two queues, an artifact that contains a secret, and a reserved worker. `ownership.rs` uses them."""

from cursors import execute
from objects import Ids, await_state, lease, submit
from pipelines import await_step, start
from released_node import ROOT, Node, until


def start_load(node: Node, team: str) -> str:
    """The run stages its rows and waits at a task. Its cursor moves as soon as the merge succeeds."""
    execute(f"create table {team}_sales (id integer primary key); create table {team}_stage (id integer)")
    execute(f"insert into {team}_sales values ({len(team)})")
    copy = {
        "from": {"connection": "shop", "table": f"{team}_sales", "since": {"column": "id"}},
        "to": {"connection": "shop", "table": f"{team}_stage", "replace": True},
        "cursor": {"name": "sales", "commit": {"after": "merge-rows"}},
    }
    steps = {
        "pull-rows": {"copy": copy},
        "merge-rows": {"needs": ["pull-rows"], "task": {"name": f"merge-{team}"}},
        "sign-off": {"needs": ["merge-rows"], "task": {"name": f"sign-{team}"}},
    }
    node.call("PUT", f"/v1/workflows/{team}-sales", {"defaults": {"queue": team}, "steps": steps})

    run = start(node, f"{team}-sales")
    await_step(node, run, "merge-rows", "queued")
    return run


def keep_secret(node: Node) -> str:
    """The secret changes afterwards, so only the stored mark shows that the artifact contains one."""
    node.call("PUT", "/v1/secrets/rotated", {"value": "the-first-value"})
    step = {"env": {"KEY": {"secret": "rotated"}}, "run": 'echo "$KEY" > key; echo plain > plain', "keep": ["key", "plain"]}
    node.call("PUT", "/v1/workflows/leaky", {"defaults": {"queue": "flows"}, "steps": {"write": step}})
    run = await_state(node, start(node, "leaky"), "succeeded")
    node.call("PUT", "/v1/secrets/rotated", {"value": "the-second-value"})
    return run


def join_reserved_worker(node: Node) -> None:
    limits = {"kind": "join", "worker_only": True, "reserved": True, "queues": ["remote"]}
    token = node.post("/v1/tokens", limits)["token"]
    worker = Node(node.program, "n7", ROOT / "n7", node.token)
    worker.start("--worker-only", "--join", node.quic, "--token", token, "--label", "site=remote")
    until("n7 to be online", lambda: node.get("/v1/nodes/n7")["status"] == "online")
    await_state(node, submit(node, queue="remote", requires={"labels": {"site": "remote"}}), "succeeded")


def create_all(node: Node) -> Ids:
    ids = {"retail_sales": start_load(node, "retail"), "web_sales": start_load(node, "web")}
    node.post(f"{lease(node, 'merge-web')}:complete")
    await_step(node, ids["web_sales"], "sign-off", "queued")

    join_reserved_worker(node)
    return ids | {"leaky": keep_secret(node)}
