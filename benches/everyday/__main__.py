"""Times everyday operations through the command line, beside the plain tools.

Run it in benches/. It needs PostgreSQL, MariaDB, sshd, rclone and nginx. Each binary runs one node, each round runs
all contenders, and every result is checked.
"""

from __future__ import annotations

import argparse
import os
import signal
import statistics
import tempfile
from contextlib import ExitStack
from pathlib import Path

from servers import free_ports, program, server

from . import databases, files, jobs
from .operation import Operation, Suite, shell

SUITES = {"databases": databases.prepare, "files": files.prepare, "jobs": jobs.prepare}
Environment = dict[str, str]


def start_node(stack: ExitStack, binary: str) -> Environment:
    """Returns the environment in which `relais` is this binary, and talks to its node."""
    http, quic = free_ports(2)
    home = Path(f"node-{http}").resolve()
    home.mkdir()
    (home / "relais").symlink_to(binary)

    options = f"start --slots 8 --data-dir {home}/data --http 127.0.0.1:{http} --listen 127.0.0.1:{quic}".split()
    probe = [binary, "jobs", "--addr", f"127.0.0.1:{http}"]
    stack.enter_context(server([binary, *options], probe, signal.SIGINT))
    return {**os.environ, "PATH": f"{home}:{os.environ['PATH']}", "RELAIS_ADDR": f"127.0.0.1:{http}"}


def measure(operation: Operation, node: Environment | None) -> float:
    shell(operation.result.reset)
    seconds = shell(operation.relais if node else operation.plain_tool, node)
    shell(operation.result.check)
    return seconds


def compare(stack: ExitStack, suite: Suite, options: argparse.Namespace) -> None:
    nodes = [start_node(stack, binary) for binary in options.binaries]
    for node in nodes:
        shell(" && ".join(suite.node_setup), node)

    for operation in suite.operations:
        if options.only in operation.title:
            rounds = [[measure(operation, node) for node in [None, *nodes]] for _ in range(options.rounds)]
            plain, *others = map(statistics.median, zip(*rounds, strict=True))
            cells = "".join(f"{seconds:9.2f} s {plain / seconds:5.2f} ×" for seconds in others)
            print(f"{operation.title:36} {plain:6.2f} s {cells}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python3 -m everyday", description=__doc__)
    parser.add_argument("binaries", nargs="+", type=program)
    parser.add_argument("--rows", type=int, default=500_000, help="the size of a table; other inputs scale with it")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--suite", choices=SUITES, action="append")
    parser.add_argument("--only", default="", help="a part of the operations' titles")
    options = parser.parse_args()

    print(f"medians of {options.rounds} rounds for the plain tool, {', '.join(options.binaries)}")
    for name in options.suite or SUITES:
        with ExitStack() as stack:
            os.chdir(stack.enter_context(tempfile.TemporaryDirectory()))
            compare(stack, SUITES[name](stack, options.rows), options)


main()
