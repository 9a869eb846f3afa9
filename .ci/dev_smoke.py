"""Runs the README's first command in an empty folder. Its cluster must run a real job, and outlive its dispatcher.

    python3 .ci/dev_smoke.py PROGRAM
"""

import json
import os
import pathlib
import signal
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Callable
from typing import Any

HTTP, QUIC = 17700, 17800
NODES = {"n1": HTTP, "n2": HTTP + 1, "n3": HTTP + 2}


def ask(port: int, path: str, body: object = None) -> Any:
    """Returns the answer of a node, or None if it gives none or an error."""
    data = None if body is None else json.dumps(body).encode()
    request = urllib.request.Request(f"http://127.0.0.1:{port}{path}", data, {"Content-Type": "application/json"})
    try:
        with urllib.request.urlopen(request, timeout=30) as answer:
            return json.load(answer)
    except (OSError, ValueError):
        return None


def until(what: str, look: Callable[[], Any]) -> Any:
    end = time.monotonic() + 90
    while not (seen := look()):
        if time.monotonic() > end:
            sys.exit(f"waited in vain for {what}")
        time.sleep(0.1)
    return seen


def whole_cluster() -> Any:
    views = [ask(port, "/v1/cluster") for port in NODES.values()]
    if not all(view and view["status"] == "running" and view["high_availability"] for view in views):
        return None
    are_online = all(view["nodes"] == {"online": 3, "registered": 3} for view in views)
    return views[0] if are_online and len({(view["dispatcher"], view["epoch"]) for view in views}) == 1 else None


def process_of(dev: int, node: str) -> int:
    """Returns the id of the child of `relais dev` that listens on the port of this node."""
    threads = pathlib.Path(f"/proc/{dev}/task").glob("*/children")
    children = [int(child) for thread in threads for child in thread.read_text().split()]
    address = f"127.0.0.1:{NODES[node]}"
    return next(child for child in children if address in pathlib.Path(f"/proc/{child}/cmdline").read_text())


def check(dev: int, folder: pathlib.Path) -> None:
    before = until("a cluster of three nodes", whole_cluster)
    survivor = next(port for name, port in NODES.items() if name != before["dispatcher"])
    gate = folder / "gate"
    command = ["sh", "-c", 'until [ -e "$0" ]; do sleep 0.05; done; echo 42 > "$RELAIS_RESULT_FILE"', str(gate)]
    spec = {"kind": "exec", "payload": {"command": command}, "idempotency_key": "smoke"}
    job = until("an accepted job", lambda: ask(survivor, "/v1/jobs", spec))

    def read_job(state: str) -> Any:
        row = ask(survivor, f"/v1/jobs/{job['id']}")
        return row if row and row["state"] == state else None

    def next_epoch() -> Any:
        view = ask(survivor, "/v1/cluster")
        return view if view and view["dispatcher"] and view["epoch"] > before["epoch"] else None

    until("the job to run", lambda: read_job("running"))
    os.kill(process_of(dev, before["dispatcher"]), signal.SIGKILL)
    after = until("the next dispatcher", next_epoch)
    gate.touch()
    ended = until("the job to succeed", lambda: read_job("succeeded"))
    if ended["result"] != 42:
        sys.exit(f"the job has the wrong result: {ended}")
    print(f"{before['dispatcher']} was killed, {after['dispatcher']} took over, and the job succeeded")


def main() -> None:
    program = str(pathlib.Path(sys.argv[1]).resolve())
    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        command = [program, "dev", "--http", f"127.0.0.1:{HTTP}", "--listen", f"127.0.0.1:{QUIC}"]
        with (folder / "log").open("w") as log:
            dev = subprocess.Popen(command, cwd=folder, stdout=log, stderr=log, stdin=subprocess.DEVNULL)
        try:
            check(dev.pid, folder)
        except BaseException:
            print((folder / "log").read_text()[-4000:])
            raise
        finally:
            dev.send_signal(signal.SIGINT)
            try:
                dev.wait(60)
            except subprocess.TimeoutExpired:
                dev.kill()
                sys.exit("`relais dev` did not stop after Ctrl-C")


main()
