#!/usr/bin/env python3
"""Compares large workflows with those of a tenth of the size, and times submits beside them.

Usage: RELAIS_BIN=target/release/relais benches/workflow_sizes.py [ROW...]

The steps are tasks, and one worker completes them in batches, so the costs are those of Relais itself.
Only the row `children` starts processes, on three nodes with one slot each.
"""

from __future__ import annotations

import os
import statistics
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from servers import Node, program, start_relais

ROUNDS = 3


def complete(node: Node, count: int) -> None:
    while count > 0:
        for lease in node.ask("POST", "leases", {"max": 100, "wait": "60s"}):
            node.ask("POST", f"leases/{lease['lease_id']}:complete", {"result": lease["job"]["payload"]["n"] + 1})
            count -= 1


def expect(node: Node, run: str, step: str, result: int) -> None:
    ended = node.ask("GET", f"runs/{run}?wait=5m")
    if (ended["state"], ended["steps"][step]["result"]) != ("succeeded", result):
        raise RuntimeError(f"run {run} has the state {ended['state']} and the result {ended['steps'][step]['result']}")


def fan_out(node: Node, items: int) -> None:
    each = {"for_each": f"${{{{ range({items}) }}}}", "task": {"n": "${{ item }}"}}
    total = {"needs": ["each"], "task": {"n": "${{ steps.each.results | sum }}"}}
    run = node.ask("POST", "runs", {"definition": {"workflow": "wide", "steps": {"each": each, "total": total}}})
    complete(node, items + 1)
    expect(node, run["id"], "total", items * (items + 1) // 2 + 1)


def open_runs(node: Node, count: int) -> None:
    second = {"needs": ["a"], "task": {"n": "${{ steps.a.result }}"}}
    node.ask("PUT", "workflows/many", {"steps": {"a": {"task": {"n": 0}}, "b": second}})
    runs = [node.ask("POST", "workflows/many:run", {})["id"] for _ in range(count)]
    complete(node, 2 * count)
    for run in runs:
        expect(node, run, "b", 2)


def long_chain(node: Node, count: int) -> None:
    steps: dict[str, object] = {"s0": {"task": {"n": 0}}}
    for at in range(1, count):
        steps[f"s{at}"] = {"needs": [f"s{at - 1}"], "task": {"n": f"${{{{ steps.s{at - 1}.result }}}}"}}
    run = node.ask("POST", "runs", {"definition": {"workflow": "long", "steps": steps}})
    complete(node, count)
    expect(node, run["id"], f"s{count - 1}", count)


def children(node: Node, count: int) -> None:
    step = {"env": {"N": "${{ params.n }}"}, "run": 'echo "$N" > "$RELAIS_RESULT_FILE"'}
    node.ask("PUT", "workflows/child", {"params": {"n": {"type": "integer"}}, "steps": {"echo": step}})

    each = {"for_each": f"${{{{ range({count}) }}}}", "workflow": {"name": "child", "params": {"n": "${{ item }}"}}}
    total = {"needs": ["each"], "workflow": {"name": "child", "params": {"n": "${{ steps.each.results | sum }}"}}}
    run = node.ask("POST", "runs", {"definition": {"workflow": "parent", "steps": {"each": each, "total": total}}})
    expect(node, run["id"], "total", count * (count - 1) // 2)


def submit_until(port: int, done: threading.Event) -> list[float]:
    """Submits up to 100 jobs a second. Returns the time of each in ms."""
    node, times = Node(port), []
    while not done.wait(0.01):
        began = time.monotonic()
        node.ask("POST", "jobs", {"kind": "noop", "payload": {}})
        times.append((time.monotonic() - began) * 1e3)
    return times


def measure(port: int, work: Callable[[Node, int], None], size: int) -> tuple[float, float, float]:
    """Returns the seconds that work takes, the CPU seconds of the three nodes, and the median submit beside it."""
    node, done = Node(port), threading.Event()
    pids = [row["pid"] for row in node.ask("GET", "nodes")["nodes"]]

    def cpu() -> float:
        threads = [thread for pid in pids for thread in Path(f"/proc/{pid}/stat").read_text().split()[13:15]]
        return sum(map(int, threads)) / os.sysconf("SC_CLK_TCK")

    with ThreadPoolExecutor(1) as thread:
        beside, began, cpu_before = thread.submit(submit_until, port, done), time.monotonic(), cpu()
        try:
            work(node, size)
        finally:
            done.set()
        return time.monotonic() - began, cpu() - cpu_before, statistics.median(beside.result())


def main() -> None:
    binary = program(os.environ.get("RELAIS_BIN", "relais"))
    with ExitStack() as stack:
        os.chdir(stack.enter_context(tempfile.TemporaryDirectory()))
        port = start_relais(stack, binary, slots=1)
        alone = measure(port, lambda _, seconds: time.sleep(seconds), 3)[2]
        print(f"a submit alone takes {alone:.2f} ms; the small sizes are medians of {ROUNDS} rounds")
        for work, size in [(fan_out, 20_000), (open_runs, 10_000), (long_chain, 500), (children, 1_000)]:
            if sys.argv[1:] and work.__name__ not in sys.argv[1:]:
                continue
            small = [statistics.median(of) for of in zip(*(measure(port, work, size // 10) for _ in range(ROUNDS)))]
            seconds, cpu, submit = measure(port, work, size)
            costs = f"{seconds:6.2f} s ({seconds / small[0]:.1f} x), {cpu:6.2f} s of CPU ({cpu / small[1]:.1f} x)"
            print(f"{work.__name__:10} {size:6} {costs}; a submit beside it {submit / alone:.2f} x", flush=True)


if __name__ == "__main__":
    main()
