#!/usr/bin/env python3
"""Like `make.py`, for 0.1.0 and 0.5.0, which have far fewer kinds of objects. `early.rs` finishes the open work.

    unshare --map-root-user --uts --net tests/tests/nodes/stored/make_early.py PROGRAM

The archive has the data directory of a node that was killed while it ran a job. 0.1.0 has no backups.
"""

import json
import shutil
import sys
import tarfile
import time
from pathlib import Path
from typing import Any

from free_text import TEXT
from make import anonymous, forget_machine, hide_machine, shown_after_a_start
from objects import Ids, await_state, submit, write_old_file
from released_node import ROOT, Node, until


class EarlyNode(Node):
    options = ()


def script(text: str, **payload: Any) -> dict[str, Any]:
    return {"kind": "exec", "payload": {"command": ["sh", "-c", text], **payload}}


def create_finished_jobs(node: Node) -> Ids:
    described = {"name": TEXT, "labels": {"text": TEXT}, "metadata": {TEXT: TEXT}}
    await_state(node, submit(node, **described), "succeeded")
    cancelled = submit(node, queue="held")
    node.post(f"/v1/jobs/{cancelled}:cancel", {"reason": TEXT})

    failed = submit(node, **script(f'echo {TEXT}; [ "$RELAIS_ATTEMPT" -gt 1 ]'))
    return {"failed": await_state(node, failed, "failed")}


def create_open_jobs(node: Node) -> Ids:
    keyed = submit(node, queue="held", idempotency_key="once")
    array = {"kind": "noop", "payload": {}, "queue": "held", "array": {"inputs": ["a", TEXT]}}
    request = {"method": "POST", "url": "http://127.0.0.1:9/", "headers": {"X-File-Name": TEXT}}
    submit(node, kind="http", payload=request, delay="300d")

    interrupted = submit(node, **script('[ "$RELAIS_ATTEMPT" -gt 1 ] || { echo started; exec sleep 60; }'))
    until("the job's output", lambda: "started" in str(node.request("GET", f"/v1/jobs/{interrupted}/logs")[1]))
    return {
        "keyed": keyed,
        "dependent": submit(node, depends_on=[{"id": keyed}]),
        "unique": submit(node, queue="held", unique={"key": TEXT}),
        "text": submit(node, queue="held", **script(f'[ "$A $(cat)" = "{TEXT} {TEXT}" ]', env={"A": TEXT}, stdin=TEXT)),
        "group": node.post("/v1/jobs", array)["group"],
        "interrupted": interrupted,
    }


def create_objects_of_0_5_0(node: Node) -> tuple[Ids, dict[str, str]]:
    """These are the objects that later releases store in another form."""
    node.call("PUT", "/v1/secrets/text", {"value": TEXT})
    node.post("/v1/secrets:rotate-key")
    env = {"NAMED": {"secret": "text"}, "OWN": TEXT}
    job = script(f'[ "$NAMED $OWN $(cat input)" = "{TEXT} {TEXT} {TEXT}" ]', env=env)
    sealed = submit(node, queue="held", files=[{"path": "input", "content": TEXT}], **job)

    write_old_file("from/old")
    node.call("PUT", "/v1/connections/disk", {"type": "file", "path": str(ROOT / "files")})
    source = {"connection": "disk", "path": "from/", "modified": {"since": "last_success"}}
    copy = {"kind": "copy", "payload": {"from": source, "to": {"connection": "disk", "path": "to/"}}}
    node.call("PUT", "/v1/schedules/increments", {"cron": "0 0 29 2 *", "job": copy})
    await_state(node, node.post("/v1/schedules/increments:trigger")["id"], "succeeded")
    # Now only the stored cursor shows that this file was copied.
    (ROOT / "files/to/old").unlink()

    limited = node.post("/v1/tokens", {"role": "submit", "name": "limited", "queues": ["etl-*"]})
    return {"sealed": sealed}, {"limited": limited["token"]}


def read_all(node: Node, ids: Ids) -> dict[str, Any]:
    """The interrupted job is left out, because it runs again as soon as the node starts."""
    jobs = [job["id"] for job in node.get("/v1/jobs?limit=500")["jobs"] if job["id"] != ids["interrupted"]]
    targets = [f"/v1/jobs/{job}" for job in jobs]
    targets += [f"/v1/groups/{ids['group']}", f"/v1/jobs/{ids['failed']}/logs"]
    targets += ["/v1/queues/held", "/v1/schedules/nightly", "/v1/cluster/settings", "/v1/tokens"]
    return {target: node.get(target) for target in targets}


def make(program: Path) -> None:
    node = EarlyNode(program, "n1", ROOT / "data")
    node.start()
    version = node.get("/v1/version")["version"]
    node.token = node.post("/v1/tokens", {"role": "admin", "name": "admin"})["token"]
    node.call("PATCH", "/v1/cluster/settings", {"retention": "30d"})
    node.call("PUT", "/v1/queues/held", {"concurrency": 3, "weight": 2})
    node.post("/v1/queues/held:pause")
    job = {"kind": "noop", "payload": {}, "name": TEXT}
    node.call("PUT", "/v1/schedules/nightly", {"cron": "30 2 29 2 *", "time_zone": "Europe/Paris", "job": job})

    ids, tokens = create_objects_of_0_5_0(node) if version != "0.1.0" else ({}, {})
    ids |= create_finished_jobs(node) | create_open_jobs(node)
    stored: dict[str, Any] = {"tokens": {**tokens, "admin": node.token}, "ids": ids}

    if version != "0.1.0":
        (ROOT / "passphrase").write_text("secret\n")
        backup = [str(ROOT / "cluster.backup"), "--passphrase-file", str(ROOT / "passphrase")]
        shown = read_all(node, ids)
        node.run("backup", *backup)
        restored = EarlyNode(program, "n1", ROOT / "restored", node.token)
        node.run("restore", *backup, "--name", "n1", "--data-dir", str(restored.data))
        stored["restored"] = shown_after_a_start(restored, shown)

    # A backup writes a checkpoint, so this job is only in the log.
    await_state(node, submit(node, name="last"), "succeeded")
    shown = read_all(node, ids)
    node.kill()
    stored["stored_at_ms"] = time.time_ns() // 1_000_000

    reopened = EarlyNode(program, "n1", ROOT / "reopened", node.token)
    forget_machine(node.data)
    shutil.copytree(node.data, reopened.data)
    stored["reopened"] = shown_after_a_start(reopened, shown)
    (ROOT / "stored.json").write_text(json.dumps(stored, indent=1))

    with tarfile.open(Path(__file__).with_name(f"{version}.tar.gz"), "x:gz") as archive:
        for name in ["data", "cluster.backup", "files", "stored.json"]:
            if (ROOT / name).exists():
                archive.add(ROOT / name, name, filter=anonymous)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    hide_machine()
    ROOT.mkdir()
    try:
        make(Path(sys.argv[1]).resolve())
    finally:
        Node.kill_all()
        shutil.rmtree(ROOT)
