"""Three nodes in the current folder, which a benchmark can kill, start again and weigh."""

from __future__ import annotations

import http.client
import os
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from servers import Node, free_ports

NAMES = ["n1", "n2", "n3"]


def until(what: str, condition: Callable[[], object], limit_s: float = 300) -> None:
    deadline = time.monotonic() + limit_s
    while time.monotonic() < deadline:
        try:
            if condition():
                return
        except (OSError, RuntimeError, http.client.HTTPException):
            pass
        time.sleep(0.01)
    sys.exit(f"waited in vain for {what}")


def size_of(folder: Path) -> int:
    """Returns the bytes that the files take on the disk."""
    blocks = 0
    # The node deletes files and folders meanwhile.
    for parent, _, names in os.walk(folder):
        for name in names:
            with suppress(FileNotFoundError):
                blocks += Path(parent, name).lstat().st_blocks
    return blocks * 512


class LocalCluster:
    def __init__(self, stack: ExitStack, binary: str, slots: int) -> None:
        ports = free_ports(2 * len(NAMES))
        self.binary = binary
        self.slots = slots
        self.http = dict(zip(NAMES, ports))
        self.quic = dict(zip(NAMES, reversed(ports)))
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        stack.callback(self.kill)

        self.start("n1")
        until("the first node", lambda: self.ask("GET", "cluster")["status"] == "running")
        token = self.ask("POST", "tokens", {"kind": "join"})["token"]
        for name in NAMES[1:]:
            self.start(name, "--join", f"127.0.0.1:{self.quic['n1']}", "--token", token)
        until("three voters", lambda: self.ask("GET", "cluster")["high_availability"])

    def start(self, name: str, *options: str) -> None:
        addresses = ["--http", f"127.0.0.1:{self.http[name]}", "--listen", f"127.0.0.1:{self.quic[name]}"]
        command = [self.binary, "start", "--name", name, "--data-dir", name, "--slots", str(self.slots), *addresses]
        with Path(f"{name}.log").open("ab") as log:
            self.processes[name] = subprocess.Popen([*command, *options], stdout=log, stderr=log)

    def kill(self) -> None:
        for process in self.processes.values():
            process.kill()
        for process in self.processes.values():
            process.wait()

    def connect(self, name: str = "n1") -> Node:
        return Node(self.http[name])

    def ask(self, method: str, path: str, body: object = None) -> Any:
        node = self.connect()
        try:
            return node.ask(method, path, body)
        finally:
            node.connection.close()

    def memory(self, name: str) -> int:
        """Returns the resident bytes without those of the program file."""
        status = Path(f"/proc/{self.processes[name].pid}/status").read_text()
        return int(status.split("RssAnon:")[1].split()[0]) * 1024

    def descriptors(self, name: str) -> int:
        return len(list(Path(f"/proc/{self.processes[name].pid}/fd").iterdir()))
