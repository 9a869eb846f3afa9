"""HTTP requests and workflow steps, beside curl and a shell loop."""

from __future__ import annotations

import json
import signal
from contextlib import ExitStack
from pathlib import Path

from servers import free_ports, program, server

from .operation import Operation, Result, Suite


def start_nginx(stack: ExitStack) -> str:
    (port,), here = free_ports(1), Path.cwd()
    temporary = " ".join(f"{kind}_temp_path nginx;" for kind in ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"])
    Path("nginx.conf").write_text(
        f"daemon off; master_process off; pid nginx.pid; events {{}} http {{ {temporary} access_log requests.log; "
        f"server {{ listen 127.0.0.1:{port}; return 200 ok; }} }}"
    )

    url = f"http://127.0.0.1:{port}/"
    command = [program("nginx"), "-p", str(here), "-c", "nginx.conf", "-e", "stderr"]
    stack.enter_context(server(command, ["curl", "-fsS", url], signal.SIGTERM))
    return url


def counted(file: str, lines: int) -> Result:
    return Result(f": > {file}", f"test $(wc -l < {file}) = {lines}")


def prepare(stack: ExitStack, rows: int) -> Suite:
    url, requests, steps = start_nginx(stack), max(1, rows // 50), max(1, rows // 2_500)
    Path("http.json").write_text(json.dumps({"kind": "http", "payload": {"url": url}, "array": {"count": requests}}))

    script = f"echo done >> {Path.cwd()}/steps.log"
    chain = {f"s{number}": {"run": script, "needs": [f"s{number - 1}"] if number else []} for number in range(steps)}
    Path("chain.yaml").write_text(json.dumps({"workflow": "chain", "steps": chain}))

    http_jobs = Operation(
        f"{requests} http jobs",
        counted("requests.log", requests),
        "relais submit -f http.json --wait",
        f"curl -fsS --parallel --parallel-max 8 '{url}[1-{requests}]'",
    )
    workflow = Operation(
        f"a chain of {steps} steps",
        counted("steps.log", steps),
        "relais run chain --wait",
        f"for step in $(seq {steps}); do sh -c '{script}'; done",
    )
    return Suite(["relais apply chain.yaml"], [http_jobs, workflow])
