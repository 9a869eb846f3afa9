#!/usr/bin/env python3
"""Records which functions running nodes use, and writes node/function_order.ld. node/build.rs says what that is for.

Usage: cargo build --release; benches/function_order.py target/release/relais

Two nodes and a witness run jobs in QEMU, which logs each function that it translates. It needs `apt install qemu-user`.
"""

from __future__ import annotations

import os
import platform
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack, chdir
from pathlib import Path
from urllib.request import urlopen

from servers import HTTP, QUIC, Node, program, server

SCRIPT = Path(__file__).resolve().parents[1] / "node/function_order.ld"
NODES = ["first", "second", "witness"]
JOBS = [{"kind": "noop", "payload": {}}, {"kind": "exec", "payload": {"command": ["echo", "hello"]}}]
READS = ["v1/cluster", "v1/nodes", "v1/jobs", "v1/queues", "metrics", "livez", "readyz"]
# Long enough for most of what nodes do at intervals.
SECONDS = 35

# The hash at the end of a name differs from build to build.
HASH = re.compile(r"17h[0-9a-f]{16}E.*|\.llvm\.\d+$")
FUNCTION = re.compile(r" F (?P<section>\.text\.\S+)\t.* (?P<name>\S+)$", re.MULTILINE)

# For each crate, patterns for the names of its sections.
Sections = dict[str, set[str]]


def wait_for(what: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + 120
    while not holds():
        if time.monotonic() > deadline:
            sys.exit(f"waited in vain for {what}")
        time.sleep(0.2)


def start_node(stack: ExitStack, binary: Path, name: str, options: list[str]) -> None:
    number = NODES.index(name)
    http = f"127.0.0.1:{HTTP + number}"
    emulator = [program(f"qemu-{platform.machine()}"), "-d", "in_asm", "-D", f"{name}.trace"]
    start = f"start --name {name} --data-dir {name} --http {http} --listen 127.0.0.1:{QUIC + number}".split()

    probe = ["curl", "-fsS", f"http://{http}/v1/cluster"]
    stack.enter_context(server([*emulator, str(binary), *start, *options], probe, signal.SIGKILL))


def start_cluster(stack: ExitStack, binary: Path) -> None:
    # Without this setting, the witness would restart itself outside the emulator.
    os.environ["MALLOC_ARENA_MAX"] = "1"
    start_node(stack, binary, "first", [])

    create_token = f"token create -o quiet --addr 127.0.0.1:{HTTP}".split()
    for name, options in [("second", []), ("witness", ["--witness"])]:
        token = subprocess.check_output([binary, *create_token], text=True).strip()
        start_node(stack, binary, name, ["--join", f"127.0.0.1:{QUIC}", "--token", token, *options])

    wait_for("three voters", lambda: Node(HTTP).ask("GET", "cluster")["mode"] == "witness")


def run_job(node: Node, spec: object) -> None:
    job = node.ask("POST", "jobs", spec)["id"]
    wait_for(f"job {job}", lambda: node.ask("GET", f"jobs/{job}")["state"] == "succeeded")


def use_cluster() -> None:
    end = time.monotonic() + SECONDS
    while time.monotonic() < end:
        for port in range(HTTP, HTTP + len(NODES)):
            for spec in JOBS:
                run_job(Node(port), spec)
            for path in READS:
                urlopen(f"http://127.0.0.1:{port}/{path}").close()


def functions_used_by(node: str) -> set[str]:
    with Path(f"{node}.trace").open(errors="replace") as trace:
        return {line.removeprefix("IN:").strip() for line in trace if line.startswith("IN:")}


def sections_of(functions: set[str], libraries: Path) -> Sections:
    """Without its hash, a name matches all instances of a generic function. The crate narrows them down."""
    sections: Sections = {}
    for library in libraries.glob("lib*.rlib"):
        crate = library.name.removeprefix("lib").partition("-")[0]
        symbols = subprocess.check_output(["objdump", "--syms", library], text=True)
        for function in FUNCTION.finditer(symbols):
            if function["name"] in functions:
                sections.setdefault(crate, set()).add(HASH.sub("*", function["section"]))
    return sections


def rules(sections: Sections) -> list[str]:
    lines = []
    for crate, patterns in sorted(sections.items()):
        if patterns:
            lines += [f"*lib{crate}-*:*(", *sorted(patterns), ")"]
    return lines


def main() -> None:
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    binary = Path(sys.argv[1]).resolve()
    libraries = binary.parent / "deps"

    with tempfile.TemporaryDirectory() as folder, chdir(folder):
        with ExitStack() as stack:
            start_cluster(stack, binary)
            use_cluster()
        witness = sections_of(functions_used_by("witness"), libraries)
        others = sections_of(functions_used_by("first") | functions_used_by("second"), libraries)

    if not witness:
        sys.exit(f"no function was found; the program must have its symbols, and its crates must be in {libraries}")
    only_others = {crate: patterns - witness.get(crate, set()) for crate, patterns in others.items()}

    lines = [
        "/* Generated by benches/function_order.py. */",
        "SECTIONS { .text.hot : {",
        "/* What a witness uses. */",
        *rules(witness),
        "/* What other nodes use in addition. */",
        *rules(only_others),
        "} } INSERT AFTER .text;",
    ]
    SCRIPT.write_text("\n".join(lines) + "\n")


if __name__ == "__main__":
    main()
