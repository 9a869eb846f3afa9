"""A node of a released program on loopback, and a receiver for its webhooks."""

import contextlib
import json
import os
import socket
import subprocess
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any, ClassVar

# The stored data names this folder, so it is the same on every machine.
ROOT = Path("/tmp/relais-stored")
# Retention looks only once a minute, and spares the newest jobs.
LIMIT_SECONDS = 150


def until(what: str, look: Callable[[], Any]) -> Any:
    """Returns the first true result of `look`."""
    deadline = time.monotonic() + LIMIT_SECONDS
    while time.monotonic() < deadline:
        if found := look():
            return found
        time.sleep(0.1)
    raise TimeoutError(f"waited in vain for {what}")


def free_address() -> str:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{probe.getsockname()[1]}"


class Node:
    started: ClassVar[list["Node"]] = []
    # No container starts, and the node must not use the machine's own engine.
    options: ClassVar[tuple[str, ...]] = ("--resource", "gpu=0,1", "--images", "example/*", "--container-runtime", "/bin/true")

    def __init__(self, program: Path, name: str, data: Path, token: str = "") -> None:
        self.program = program
        self.name = name
        self.data = data
        self.token = token
        self.http = free_address()
        self.quic = free_address()
        self.process: subprocess.Popen[bytes] | None = None

    def start(self, *more: str) -> None:
        """Starts the node, and waits until it serves."""
        command = [str(self.program), "start", "--name", self.name, "--data-dir", str(self.data), *more]
        command += ["--http", self.http, "--listen", self.quic, "--advertise", self.quic, "--slots", "8"]
        command += self.options
        env = {"PATH": "/usr/bin:/bin", "RELAIS_ACCEPT_MOVED": "1", "RELAIS_TOLERATED_STALL_MS": "10000"}
        self.process = subprocess.Popen(command, env={**env, "RELAIS_LOG": "warn"}, stdout=subprocess.DEVNULL)
        Node.started.append(self)
        until(f"{self.name} to serve", lambda: self.request("GET", "/readyz")[0] == 200)

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    @classmethod
    def kill_all(cls) -> None:
        for node in cls.started:
            node.kill()

    def request(self, method: str, target: str, body: Any = None, key: str = "", prefer: str = "") -> tuple[int, Any]:
        """Returns the status, 0 without an answer, and the JSON or else the text of the answer."""
        headers = {"Content-Type": "application/json"}
        if self.token:
            headers["Authorization"] = f"Bearer {self.token}"
        if key:
            headers["Idempotency-Key"] = key
        if prefer:
            headers["Prefer"] = prefer
        data = None if body is None else json.dumps(body).encode()
        request = urllib.request.Request(f"http://{self.http}{target}", data, headers, method=method)

        try:
            answer = urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=LIMIT_SECONDS)
        except urllib.error.HTTPError as refusal:
            answer = refusal
        except OSError:
            return 0, None

        text = answer.read().decode()
        try:
            return answer.status, json.loads(text)
        except ValueError:
            return answer.status, text

    def call(self, method: str, target: str, body: Any = None, key: str = "", prefer: str = "") -> Any:
        status, answer = self.request(method, target, body, key, prefer)
        if not 200 <= status < 300:
            raise RuntimeError(f"{method} {target}: {status} {answer}")
        return answer

    def get(self, target: str) -> Any:
        return self.call("GET", target)

    def post(self, target: str, body: Any = None) -> Any:
        return self.call("POST", target, body or {})

    def run(self, *arguments: str) -> None:
        """Runs a command of the program against this node."""
        env = {**os.environ, "RELAIS_ADDR": self.http, "RELAIS_TOKEN": self.token}
        subprocess.run([str(self.program), *arguments], env=env, check=True, stdout=subprocess.DEVNULL)


class Receiver(BaseHTTPRequestHandler):
    """Takes what is sent to /takes, and puts off everything else."""

    bodies: ClassVar[list[Any]] = []

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.bodies.append(json.loads(body))
        self.send_response(204 if self.path.startswith("/takes") else 503)
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        """Prints nothing."""


@contextlib.contextmanager
def serve(handler: type[BaseHTTPRequestHandler]) -> Iterator[str]:
    """Runs a server on loopback, and yields its URL."""
    with HTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()
