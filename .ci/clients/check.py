"""Generates clients from the description that a node serves. Those for Python and TypeScript work with that node, and the
one for Go is compiled.

`.ci/clients/run` installs the tools and calls this script.
"""

import argparse
import contextlib
import json
import os
import shutil
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
START_SECONDS = 60
COMMAND_SECONDS = 900

# A client that takes this for the payload of a built-in kind keeps only `url`, or renames a key.
PAYLOAD = {"order_id": 7, "url": "/orders/7", "lineItems": [{"price": 1.5, "note": None}, "é", True]}


def read(url: str) -> Any:
    with urllib.request.urlopen(url, timeout=30) as response:
        return json.load(response)


def run(folder: Path, *command: str) -> None:
    """Runs a command, and shows its output only if it fails."""
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=COMMAND_SECONDS, check=False)
    if done.returncode != 0:
        sys.exit(f"{done.stdout}{done.stderr}\nThis command has failed: {' '.join(command)}")


def free_address(kind: socket.SocketKind) -> str:
    with socket.socket(socket.AF_INET, kind) as probe:
        probe.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{probe.getsockname()[1]}"


def is_ready(url: str) -> bool:
    try:
        with urllib.request.urlopen(f"{url}/readyz", timeout=5):
            return True
    except OSError:
        return False


@contextlib.contextmanager
def running_node(program: Path, folder: Path) -> Iterator[str]:
    """Runs a cluster of one node, and yields its URL."""
    http = free_address(socket.SOCK_STREAM)
    quic = free_address(socket.SOCK_DGRAM)
    url = f"http://{http}"
    command = [str(program), "start", "--name=n1", f"--data-dir={folder}", f"--http={http}", f"--listen={quic}"]
    environment = {**os.environ, "RELAIS_LOG": "warn"}

    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, env=environment) as node:
        try:
            deadline = time.monotonic() + START_SECONDS
            while not is_ready(url):
                if node.poll() is not None or time.monotonic() > deadline:
                    sys.exit("The node did not get ready.")
                time.sleep(0.1)
            yield url
        finally:
            node.terminate()


def generate(description: Path, generator: str) -> Path:
    """Generates a client with the generator's default options, and returns its folder."""
    folder = description.parent / generator
    only_code = "--global-property=apiTests=false,modelTests=false,apiDocs=false,modelDocs=false"
    arguments = ["-i", str(description), "-g", generator, "-o", str(folder), only_code]
    run(description.parent, "openapi-generator-cli", "generate", *arguments)
    return folder


def check_effects(url: str, queue: str) -> None:
    """Reads the job without the client, which could make the same mistake in both directions."""
    jobs = read(f"{url}/v1/jobs?queue={queue}")["jobs"]
    stored = [(job["state"], job["payload"], job["result"], job["retry"]["max_attempts"]) for job in jobs]
    expected = [("succeeded", PAYLOAD, {"seen": PAYLOAD}, 2)]
    if stored != expected:
        sys.exit(f"The queue {queue} has {stored}, but should have {expected}.")


def check_python(description: Path, url: str) -> None:
    folder = generate(description, "python")
    shutil.copy(HERE / "test_client.py", folder)

    run(folder, sys.executable, "test_client.py", url, json.dumps(PAYLOAD))
    check_effects(url, "python")
    print("Python: the client submits, leases and waits", flush=True)


def check_typescript(description: Path, url: str, node_modules: Path) -> None:
    folder = generate(description, "typescript-fetch")
    shutil.copy(HERE / "test_client.ts", folder)
    (folder / "node_modules").symlink_to(node_modules)

    options = ["--strict", "--skipLibCheck", "--types", "node", "--module", "nodenext", "--outDir", "built"]
    run(folder, "node_modules/.bin/tsc", *options, "test_client.ts")
    run(folder, "node", "built/test_client.js", url, json.dumps(PAYLOAD))
    check_effects(url, "typescript")
    print("TypeScript: the client compiles, submits, leases and waits", flush=True)


def check_go(description: Path) -> None:
    run(generate(description, "go"), "go", "build", ".")
    print("Go: the client compiles", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--binary", type=Path, required=True)
    parser.add_argument("--node-modules", type=Path, required=True, help="the folder with TypeScript")
    parser.add_argument("--description", type=Path, help="a file to try in place of the node's description")
    options = parser.parse_args()

    with tempfile.TemporaryDirectory() as folder, running_node(options.binary.resolve(), Path(folder, "data")) as url:
        description = Path(folder, "openapi.json")
        if options.description:
            shutil.copy(options.description, description)
        else:
            description.write_text(json.dumps(read(f"{url}/v1/openapi.json")))

        check_python(description, url)
        check_typescript(description, url, options.node_modules)
        check_go(description)


if __name__ == "__main__":
    main()
