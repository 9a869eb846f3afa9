"""Accepts `celery worker` flags, so that an existing command line only needs a different program name."""

from __future__ import annotations

import argparse
import contextlib
import logging
import os
import socket
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from .errors import RelaisError

LOG_LEVELS = ("DEBUG", "INFO", "WARNING", "ERROR", "CRITICAL", "FATAL")
# These only tune the broker or the events, so a worker behaves the same without them.
IGNORED_SWITCHES = ("-E", "--task-events", "--events", "--without-gossip", "--without-mingle", "--without-heartbeat")
IGNORED_OPTIONS = ("-O", "--optimization", "--prefetch-multiplier", "--heartbeat-interval")

log = logging.getLogger("relais_jobs")


class _Ignored(argparse.Action):
    def __call__(self, parser: Any, namespace: Any, values: Any, option_string: str | None = None) -> None:
        log.warning("%s has no effect on Relais", option_string)


def add_to(worker: argparse.ArgumentParser) -> None:
    add = worker.add_argument_group("`celery worker` options").add_argument
    add("-n", "--hostname", help="the worker's Celery node name, such as ledger@%%h (default: celery@HOST)")
    add("-l", "--loglevel", type=str.upper, choices=LOG_LEVELS, help="the log level for tasks (default: INFO)")
    add("-X", "--exclude-queues", default="", metavar="QUEUES", help="don't consume these queues")
    add("--max-memory-per-child", type=int, metavar="KIB", help="like --max-memory, in KiB")
    add("--time-limit", type=float, metavar="SECONDS", help="the time limit for tasks that don't set their own")
    add(
        "--soft-time-limit",
        type=float,
        metavar="SECONDS",
        help="the soft time limit for tasks that don't set their own",
    )
    add("-P", "--pool", choices=("prefork", "processes"), help="only prefork is supported")
    add("--skip-checks", action="store_true", help="don't run Django's system checks at startup")
    add("--pidfile", metavar="FILE", help="write the worker's process id to this file")
    add("-f", "--logfile", metavar="FILE", help="append the worker's own log to this file; tasks log to their jobs")
    add("-B", "--beat", action="store_true", help=argparse.SUPPRESS)
    add(*IGNORED_SWITCHES, nargs=0, action=_Ignored, help=argparse.SUPPRESS)
    add(*IGNORED_OPTIONS, action=_Ignored, help=argparse.SUPPRESS)


def check(given: argparse.Namespace) -> None:
    if given.beat:
        raise RelaisError(
            "running beat inside a worker isn't supported; remove -B, and run `celery beat` as a separate service"
        )

    for_celery = (given.hostname, given.loglevel, given.exclude_queues, given.time_limit, given.soft_time_limit)
    if any(for_celery) and not given.celery:
        raise RelaisError(
            "`celery worker` options only apply to Celery applications; add --celery, or remove those options"
        )


@contextlib.contextmanager
def applied(given: argparse.Namespace) -> Iterator[None]:
    """Applies the flags that affect the worker's process rather than its tasks."""
    if given.skip_checks:
        os.environ["CELERY_SKIP_CHECKS"] = "true"

    name = worker_name(given.hostname or "celery@%h").partition("@")[0]
    pidfile = Path(_expanded(given.pidfile, name)) if given.pidfile else None
    try:
        if given.logfile:
            with open(_expanded(given.logfile, name), "ab") as file:
                os.dup2(file.fileno(), sys.stdout.fileno())
                os.dup2(file.fileno(), sys.stderr.fileno())
        if pidfile:
            pidfile.write_text(f"{os.getpid()}\n")
    except OSError as error:
        raise RelaisError(f"can't write {error.filename}: {error.strerror}; choose another path") from None

    try:
        yield
    finally:
        if pidfile:
            pidfile.unlink(missing_ok=True)


def _expanded(text: str, name: str = "") -> str:
    """Replaces Celery's placeholders. All processes share one log, so the pool index is left out."""
    host = socket.gethostname()
    short, _, domain = host.partition(".")
    for placeholder, value in (("%h", host), ("%n", name or short), ("%d", domain), ("%I", ""), ("%i", "0")):
        text = text.replace(placeholder, value)
    return text


def worker_name(hostname: str | None) -> str:
    """Returns the worker's name in the cluster. The process id keeps it unique."""
    host = socket.gethostname()
    if not hostname:
        return f"{host}:{os.getpid()}"

    name, _, chosen_host = _expanded(hostname).rpartition("@")
    return f"{name or 'celery'}@{chosen_host or host}:{os.getpid()}"
