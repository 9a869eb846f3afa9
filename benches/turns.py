"""Lets the contenders of a benchmark take turns, each time on new servers, and prints their medians."""

from __future__ import annotations

import os
import statistics
import sys
import tempfile
from collections.abc import Callable
from contextlib import ExitStack

from servers import program

LAST_RELEASE = "0.9.0"

# Starts its servers on the stack, and returns its figures by their units.
Turn = Callable[[ExitStack], dict[str, float]]


def relais_programs() -> dict[str, str]:
    programs = {"relais": program(os.environ.get("RELAIS_BIN", "relais"))}
    if released := os.environ.get("RELAIS_RELEASED"):
        programs[LAST_RELEASE] = program(f"{released}/{LAST_RELEASE}/relais")
    return programs


def requested_rounds(usage: str | None) -> int:
    argument = " ".join(sys.argv[1:]) or "3"
    if not argument.isdigit() or int(argument) == 0:
        sys.exit(usage)
    return int(argument)


def take_turns(contenders: dict[str, Turn], rounds: int) -> None:
    figures: dict[tuple[str, str], list[float]] = {}
    for _ in range(rounds):
        for name, turn in contenders.items():
            with ExitStack() as stack:
                stack.callback(os.chdir, os.getcwd())
                os.chdir(stack.enter_context(tempfile.TemporaryDirectory()))
                for unit, figure in turn(stack).items():
                    figures.setdefault((name, unit), []).append(figure)

    print(f"medians of {rounds} rounds, with the lowest and the highest")
    for (name, unit), values in figures.items():
        print(f"{name:20} {statistics.median(values):8.1f} ({min(values):.1f} to {max(values):.1f}) {unit}")
