"""What the benchmark times. Commands run in Bash, in a temporary directory."""

from __future__ import annotations

import subprocess
import sys
import time
from typing import NamedTuple


class Result(NamedTuple):
    """The commands that reset a destination, and that check it."""

    reset: str
    check: str


class Operation(NamedTuple):
    title: str
    result: Result
    relais: str
    plain_tool: str


class Suite(NamedTuple):
    node_setup: list[str]
    operations: list[Operation]


def shell(command: str, env: dict[str, str] | None = None) -> float:
    """Returns the seconds that the command took."""
    began = time.monotonic()
    ended = subprocess.run(["bash", "-o", "pipefail", "-c", command], check=False, capture_output=True, text=True, env=env)
    if ended.returncode != 0:
        sys.exit(f"{command} failed:\n{ended.stdout}{ended.stderr}")
    return time.monotonic() - began
