"""Runs an app's tasks.

    cluster ◄─► feed ◄─► pool ◄─► process ◄─► child: the code of the tasks, below a keeper that adopts their orphans
                           └────► guard: kills the children when their leases end, or if this process dies

With `preload`, the keepers are forked from a template process that has already loaded the app.

This process doesn't run any tasks. Its single loop handles messages from the children, cluster responses and timers.
"""

from __future__ import annotations

import contextlib
import logging
import queue
import selectors
import signal
import socket
import threading
import time
from collections.abc import Callable

from ..application_loader import load_application
from ..errors import RelaisError
from ..worker_config import Config, usable_cores
from .feed import Feed
from .guard import Guard
from .pool import Pool
from .preload import Template
from .service import Service

log = logging.getLogger("relais_jobs")

COROUTINES_AT_ONCE = 100
# The time between two looks at the clock, in seconds.
TICK = 0.1


class Worker:
    def __init__(self, config: Config) -> None:
        self.service = Service()
        self.app = load_application(config.app, is_celery=config.is_celery)
        self.config = config = self.app.configure(config)
        if not (self.app.functions or self.app.coroutines):
            raise RelaisError(
                f"{config.app} has no tasks; import the modules that define them in {config.app.partition(':')[0]}"
            )

        # The forks must inherit nothing of what follows, not even the handler of the worker's log.
        self.template = Template(self.app) if config.preload else None
        _set_up_log()
        for warning in self.app.warnings() + (self.template.warnings if self.template else []):
            log.warning("%s", warning)

        transport = self.app.client.connect()
        self.guard = Guard()
        self.selector = selectors.DefaultSelector()
        self.posted: queue.SimpleQueue[Callable[[], None]] = queue.SimpleQueue()
        self.bell, ringing = socket.socketpair()
        self.bell.setblocking(False)
        self.selector.register(ringing, selectors.EVENT_READ, lambda _: ringing.recv(4096))

        queues = ", ".join(config.queues)
        log.info("consuming these queues in the namespace %s: %s", self.app.client.namespace, queues)

        self.is_ready = False
        self.is_stopping = False
        self.has_got_signal = False
        self.error: RelaisError | None = None
        # The app's code must not hold up the heartbeats.
        self.farewell = threading.Thread(target=self.app.worker_is_stopping, daemon=True)

        self.feeds: list[Feed] = []
        cores = usable_cores()
        kinds = (("functions", self.app.functions, cores), ("coroutines", self.app.coroutines, COROUTINES_AT_ONCE))
        for kind, names, usual in kinds:
            if names:
                pool = Pool(config, kind, config.concurrency or usual, self.selector, self.guard, self.template)
                self.feeds.append(Feed(config, self.app, names, pool, transport, self.post))
                log.info(
                    "%s will run up to %d jobs at a time for these tasks: %s",
                    config.name,
                    pool.size,
                    ", ".join(sorted(names)),
                )

    def post(self, call: Callable[[], None]) -> None:
        """Schedules a call on the main loop. Safe to use from other threads and signal handlers."""
        self.posted.put(call)
        with contextlib.suppress(BlockingIOError):
            self.bell.send(b"!")

    def run(self) -> None:
        """Returns after a signal, or raises an unrecoverable error. In both cases, running tasks finish first."""
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, self._on_signal)
        try:
            self._loop()
        finally:
            self.guard.close()
            if self.template:
                self.template.close()
        self.farewell.join()
        self.app.worker_has_stopped()
        if self.error:
            raise self.error

    def _loop(self) -> None:
        tick_at = 0.0
        while not (self.is_stopping and all(feed.is_done(time.monotonic()) for feed in self.feeds)):
            wake_at = min(tick_at, *[feed.next_step_at() for feed in self.feeds])
            for key, events in self.selector.select(max(0, wake_at - time.monotonic())):
                key.data(events)
            while not self.posted.empty():
                self.posted.get()()

            if (now := time.monotonic()) >= tick_at:
                tick_at = now + TICK
                self._tick(now)
            for feed in self.feeds:
                feed.step(now)

    def _tick(self, now: float) -> None:
        if self.template and not self.is_stopping and (error := self.template.error()):
            # The running tasks may take long, and the worker prints its error only at its exit.
            log.error("%s", error)
            self.error = error
            self._drain()

        for feed in self.feeds:
            feed.tick(now)
            self.error = self.error or feed.error or feed.pool.error
        self.guard.update({pid: at for feed in self.feeds for pid, at in feed.pool.deadlines().items()})
        if self.error:
            self._drain()

        if self.is_ready or self.is_stopping:
            return
        if all(feed.is_accepted and feed.pool.good_starts >= feed.pool.count for feed in self.feeds):
            self.is_ready = True
            log.info("ready")
            self.service.notify("READY=1")
            threading.Thread(target=self._after_start, daemon=True).start()

    def _after_start(self) -> None:
        self.app.worker_is_ready()
        # The worker's token may not be allowed to read schedules.
        with contextlib.suppress(RelaisError):
            if warning := self.app.missing_schedules():
                log.warning("%s", warning)

    def _on_signal(self, *_: object) -> None:
        # The loop may read the failure of a task that this signal has caused before it makes the posted call.
        for feed in self.feeds:
            feed.pool.is_stopping = True
        self.post(self._stop_tasks if self.has_got_signal else self._drain)
        self.has_got_signal = True

    def _drain(self) -> None:
        if self.is_stopping:
            return

        log.info("waiting for running tasks to finish before exiting")
        self.is_stopping = True
        self.service.notify("STOPPING=1")
        # A node then starts the worker's replacement at once.
        self.service.notify("X_RELAIS_DRAINING=1")
        self.farewell.start()
        for feed in self.feeds:
            feed.pool.is_stopping = True

    def _stop_tasks(self) -> None:
        log.info("stopping the running tasks")
        for feed in self.feeds:
            for attempt in feed.attempts.values():
                feed.pool.stop(attempt, "the worker was stopped", self.config.grace)


def _set_up_log() -> None:
    """The worker's own log output must not depend on how the app configures logging."""
    handler = logging.StreamHandler()
    handler.setFormatter(logging.Formatter("%(asctime)s %(levelname)s %(message)s"))
    log.addHandler(handler)
    log.setLevel(logging.INFO)
    log.propagate = False
    log.disabled = False
