"""A process that runs tasks. Plain functions run one at a time, and coroutines share a single event loop."""

from __future__ import annotations

import asyncio
import faulthandler
import json
import logging
import os
import sys
from collections.abc import Callable

from .. import execution
from ..application import Application
from ..application_loader import load_application
from ..worker_config import Config
from . import keeper, signals, work
from .channel import Channel
from .coroutines import Coroutines, SharedStream
from .functions import Functions, flush_output
from .line import ChildLine

STDERR = 2


def _set_up_log() -> None:
    """Does nothing if the app or one of its hooks has already configured logging."""
    handler = logging.StreamHandler()
    # The job's output gets the traceback with the end of the attempt.
    handler.addFilter(lambda record: record.name != execution.log.name or not record.exc_info)
    logging.basicConfig(level=logging.INFO, format="%(levelname)s %(name)s: %(message)s", handlers=[handler])


def _share_inherited_stream(channel: Channel, name: str) -> None:
    """Patches the inherited stream in place, because a preloaded app's logging handlers still write to it."""
    inherited = getattr(sys, f"__{name}__")
    shared = SharedStream(channel, name)
    shared.original = open(  # noqa: SIM115 - it lasts as long as the process
        inherited.fileno(), "w", buffering=1, encoding=shared.encoding, errors=shared.errors, closefd=False
    )
    inherited.write = shared.write


def main(place: str, descriptor: str, kind: str, tickets: str | None = None, settings: str | None = None) -> None:
    keeper.split()

    def load() -> Application:
        config = Config(**json.loads(settings)) if settings else None
        app = load_application(place, is_celery=bool(config and config.is_celery))
        if config:
            app.configure(config)
        return app

    # A worker that has started before an upgrade of the library passes no tickets, and sends no line.
    run(load, int(descriptor), kind, int(tickets) if tickets else os.open(os.devnull, os.O_RDONLY))


def run(source: Application | Callable[[], Application], descriptor: int, kind: str, tickets: int) -> None:
    """`source` is the preloaded app, or the function that imports it."""
    signals.survive_sigterm()
    channel = Channel(descriptor)
    line = ChildLine(tickets)
    # A preloaded app may have replaced `sys.stderr` by an object without a descriptor.
    faulthandler.enable(STDERR)
    faulthandler.register(signals.PRINT_STACK, STDERR, all_threads=False)

    for name in ("stdout", "stderr"):
        getattr(sys, f"__{name}__").reconfigure(encoding="utf-8", errors="backslashreplace", line_buffering=True)
        if kind == "coroutines" and isinstance(source, Application):
            _share_inherited_stream(channel, name)
        elif kind == "coroutines":
            setattr(sys, name, SharedStream(channel, name))
    if kind == "coroutines":
        work.watch_starts()

    app = source if isinstance(source, Application) else source()
    app.start_process()
    _set_up_log()
    flush_output()

    runner = Coroutines(app.client, channel) if kind == "coroutines" else Functions(app, channel, line)

    def report_ready() -> None:
        channel.send("", "ready", os.getpid())

    if isinstance(runner, Coroutines):
        # An async hook may take long, or fail.
        asyncio.run(runner.run(report_ready))
    else:
        report_ready()
        runner.run()
    app.stop_process()


if __name__ == "__main__":
    main(*sys.argv[1:])
