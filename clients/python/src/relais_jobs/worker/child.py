"""A process that runs tasks: plain functions one at a time, or all coroutines in one loop."""

from __future__ import annotations

import asyncio
import faulthandler
import logging
import os
import sys

from .. import execution
from ..loading import load_app
from . import keeper, signals, work
from .channel import Channel
from .coroutines import Coroutines, SharedStream
from .functions import Functions, flush_output
from .line import ChildLine


def _set_up_log() -> None:
    """Changes nothing if the app or one of its hooks has set up logging."""
    handler = logging.StreamHandler()
    # The job's output gets the traceback with the end of the attempt.
    handler.addFilter(lambda record: record.name != execution.log.name or not record.exc_info)
    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(name)s: %(message)s", handlers=[handler])


def main(place: str, descriptor: str, kind: str, tickets: str | None = None) -> None:
    keeper.split()
    signals.survive_sigterm()
    channel = Channel(int(descriptor))
    # A worker that has started before an upgrade of the library passes no tickets, and sends no line.
    line = ChildLine(int(tickets) if tickets else os.open(os.devnull, os.O_RDONLY))
    faulthandler.enable()
    faulthandler.register(signals.PRINT_STACK, all_threads=False)

    for name in ("stdout", "stderr"):
        getattr(sys, name).reconfigure(encoding="utf-8", errors="backslashreplace", line_buffering=True)
        if kind == "coroutines":
            setattr(sys, name, SharedStream(channel, name))
    if kind == "coroutines":
        work.watch_starts()

    app = load_app(place)
    app.start_process()
    _set_up_log()
    flush_output()

    runner = Coroutines(app, channel) if kind == "coroutines" else Functions(app, channel, line)
    channel.send("", "ready", os.getpid())
    if isinstance(runner, Coroutines):
        asyncio.run(runner.run())
    else:
        runner.run()
    app.stop_process()


if __name__ == "__main__":
    main(*sys.argv[1:])
