#!/usr/bin/env python3
"""Has a released program store every kind of object, and packs what it wrote and what it showed.

    unshare --map-root-user --uts --net tests/tests/nodes/stored/make.py PROGRAM

It writes VERSION.tar.gz beside this file. Run it once for each release, and never replace an archive. The archive has:

    data/           the data directory of a node that was killed
    cluster.backup  a backup from just before that, with the passphrase `secret`
    files/          what the connections `disk` and `shop` read
    stored.json     the time, the tokens, the ids of the open work, and the answers of the API

It needs `ip`, `openssl` and Celery, and takes three minutes. It uses the Python library of this source tree, so run it before that
changes. Each module that it calls has the objects of one subject.
"""

import json
import shutil
import socket
import subprocess
import sys
import tarfile
import time
from pathlib import Path
from typing import Any

import alerts
import celery_tasks
import cursors
import deploys
import free_text
import history
import missing_work
import objects
import ownership
import pipelines
import queue_admins
import step_data
import teams
import waiting_jobs
import workers
from released_node import ROOT, Node, Receiver, serve, until

# These members of an answer change with the time alone.
MOVING = {"oldest_age_ms"}
# The lists whose items are also read one by one, with the member that identifies an item.
LISTS = {
    "jobs": "id", "runs": "id", "queues": "name", "schedules": "name", "workflows": "name", "services": "name",
    "connections": "name", "channels": "name", "alerts": "id", "cursors": "name",
}
OTHER_TARGETS = [
    "/v1/alerts", "/v1/secrets", "/v1/tokens", "/v1/cluster/settings", "/v1/export", "/v1/alerts?dismissed=true",
    "/v1/silences", "/v1/sign-on", "/v1/logins", "/v1/runs:history?workflow=summarized",
]
DIFFERENT = object()
# Linux gives this number to the namespace with the real host name.
MACHINE_UTS_NAMESPACE = 0xEFFFFFFE


def targets(node: Node, ids: dict[str, str]) -> list[str]:
    """Returns the requests that together show all stored objects."""
    found = [*OTHER_TARGETS, f"/v1/groups/{ids['group']}"]
    found += [f"/v1/jobs/{ids[name]}/logs" for name in ["failed", "printed_text"]]
    for kind, member in LISTS.items():
        query = {"jobs": "?limit=500", "runs": "?limit=200", "alerts": "?limit=200"}.get(kind, "")
        for item in node.get(f"/v1/{kind}{query}")[kind]:
            # A cursor's name is only unique within its queue.
            owner = f"?queue={item['queue']}" if kind == "cursors" else ""
            found.append(f"/v1/{kind}/{item[member]}{owner}")
    found += [f"{target}/firings" for target in found if target.startswith("/v1/schedules/")]
    found += [f"{target}/deploys" for target in found if target.startswith("/v1/services/")]
    found += [f"{target}/source" for target in found if target.startswith("/v1/workflows/")]
    return found


def common(first: Any, second: Any, path: str) -> Any:
    """Returns what two answers agree on, and prints the rest."""
    if isinstance(first, dict) and isinstance(second, dict):
        names = [name for name in first if name in second and name not in MOVING]
        members = {name: common(first[name], second[name], f"{path}/{name}") for name in names}
        return {name: value for name, value in members.items() if value is not DIFFERENT}

    if isinstance(first, list) and isinstance(second, list) and len(first) == len(second):
        items = [common(one, other, f"{path}/*") for one, other in zip(first, second)]
        return DIFFERENT if DIFFERENT in items else items

    if first == second:
        return first
    print(f"left out: {path}")
    return DIFFERENT


def shown_after_a_start(node: Node, before: dict[str, Any]) -> dict[str, Any]:
    """Starts the program on a copy of its data. Returns the part of `before` that it still shows."""
    node.start()
    # By then the node has given up the attempts that ran at the kill, and its services have new instances.
    time.sleep(10)
    after = {target: node.request("GET", target)[1] for target in before}
    node.kill()

    shown: dict[str, Any] = common(before, after, "")
    return shown


def anonymous(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    """Leaves out the owner of a file, and the files that only reserve space or belong to a process."""
    if Path(member.name).name in {"alive", "ballast", "lock", "work", "spare"}:
        return None
    return member.replace(uid=0, gid=0, uname="", gname="", deep=False)


def hide_machine() -> None:
    """A node writes the host name and all addresses into its certificate, so it runs in namespaces that have neither."""
    shares_name = Path("/proc/self/ns/uts").stat().st_ino == MACHINE_UTS_NAMESPACE
    if shares_name or subprocess.check_output(["ip", "-oneline", "address"]):
        sys.exit(__doc__)

    socket.sethostname("localhost")
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)


def forget_machine(data: Path) -> None:
    """Removes the machine's identity from the marker. The tests start the directory as a moved one."""
    marker = {"format": 1, "machine": None, "boot": None, "device": 0, "inode": 0}
    (data / "relais").write_text(json.dumps(marker))


def create_and_pause(node: Node, url: str) -> tuple[objects.Ids, dict[str, str]]:
    """Returns the ids of the open work, and the tokens, when nothing changes any more."""
    tokens = objects.create_cluster(node, url)
    missing_work.miss_runs(node)
    ids = objects.create_all(node, url)
    ids |= history.create_all(node)
    ids |= pipelines.create_all(node)
    ids |= alerts.create_all(node, url)
    ids |= teams.create_all(node)
    tokens |= teams.create_tokens(node)
    deploys.create_all(node)

    ids |= cursors.create_all(node)
    ids |= step_data.create_all(node)
    ids |= waiting_jobs.create_all(node)
    ids |= celery_tasks.create_all(node)
    team_ids, team_tokens = queue_admins.create_all(node, url)
    ids |= team_ids
    tokens |= team_tokens

    ids |= free_text.create_all(node, url)
    ids |= missing_work.create_all(node)
    ids |= ownership.create_all(node)
    # The workers join last, so that the work above stays on the first node.
    ids |= workers.create_all(node)

    history.await_retention(node, ids)
    alerts.await_late_work(node)
    node.call("PATCH", "/v1/cluster/settings", {"paused": True})

    pipelines.await_rest(node, ids)
    until("the end of the last scan", lambda: not objects.running(node, "copy"))
    return ids, tokens


def make(program: Path, url: str) -> None:
    node = Node(program, "n1", ROOT / "data")
    node.start()
    ids, tokens = create_and_pause(node, url)

    (ROOT / "passphrase").write_text("secret\n")
    passphrase = ["--passphrase-file", str(ROOT / "passphrase")]
    audit = node.get("/v1/audit?limit=500")["entries"]
    shown = {target: node.get(target) for target in targets(node, ids)}
    node.run("backup", str(ROOT / "cluster.backup"), *passphrase)
    version = node.get("/v1/version")["version"]
    Node.kill_all()
    stored_at_ms = time.time_ns() // 1_000_000
    forget_machine(node.data)

    reopened = Node(program, "n1", ROOT / "reopened", node.token)
    shutil.copytree(node.data, reopened.data)
    restored = Node(program, "n1", ROOT / "restored", node.token)
    node.run("restore", str(ROOT / "cluster.backup"), *passphrase, "--name", "n1", "--data-dir", str(restored.data))
    stored = {
        "stored_at_ms": stored_at_ms, "tokens": tokens, "ids": ids, "audit": audit,
        "reopened": shown_after_a_start(reopened, shown), "restored": shown_after_a_start(restored, shown),
    }
    (ROOT / "stored.json").write_text(json.dumps(stored, indent=1))

    with tarfile.open(Path(__file__).with_name(f"{version}.tar.gz"), "x:gz") as archive:
        for name in ["data", "cluster.backup", "files", "stored.json"]:
            archive.add(ROOT / name, name, filter=anonymous)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    hide_machine()
    ROOT.mkdir()
    try:
        with serve(Receiver) as receiver:
            make(Path(sys.argv[1]).resolve(), receiver)
    finally:
        Node.kill_all()
        shutil.rmtree(ROOT)
