"""The `relais-jobs` command."""

from __future__ import annotations

import argparse
import os
import re
import sys
from collections.abc import Callable

from . import celery_flags
from .application_loader import load_application
from .errors import RelaisError
from .worker_config import Config


def _number(low: int, high: int) -> Callable[[str], int]:
    def parse(text: str) -> int:
        if not (text.isdecimal() and low <= int(text) <= high):
            raise argparse.ArgumentTypeError(f"must be a number from {low} to {high}")
        return int(text)

    return parse


def _label(text: str) -> tuple[str, str]:
    key, equals, value = text.partition("=")
    if not equals:
        raise argparse.ArgumentTypeError("must be KEY=VALUE, such as zone=eu")
    return key, value


def _size(text: str) -> int:
    match = re.fullmatch(r"(\d+(?:\.\d+)?) ?([KMG])(B|IB)?", text.upper())
    if not match or float(match[1]) == 0:
        raise argparse.ArgumentTypeError("must be a size with a unit, such as 500MiB or 2GB")

    base = 1000 if match[3] == "B" else 1024
    power = "KMG".index(match[2]) + 1
    return int(float(match[1]) * base**power)


def _arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="relais-jobs", description="Run Python background tasks on Relais.")
    # Celery takes this flag before or after the command.
    parser.add_argument("-A", "--app", dest="celery_app", help=argparse.SUPPRESS)
    commands = parser.add_subparsers(required=True, dest="command")

    def command(name: str, run: Callable[[argparse.Namespace], None], about: str) -> Callable[..., object]:
        own = commands.add_parser(name, help=about, description=about)
        own.set_defaults(run=run)
        own.add_argument(
            "app", nargs="?", metavar="MODULE:APP", help="import path of the Relais app, such as shop.tasks:app"
        )
        own.add_argument("--celery", action="store_true", help="treat MODULE:APP as a Celery application")
        own.add_argument(
            "-A", "--app", dest="celery_app", default=argparse.SUPPRESS, metavar="APP", help="short for --celery APP"
        )
        return own.add_argument

    add = command(
        "worker", _work, "Run an app's tasks. SIGTERM lets running tasks finish; a second SIGTERM stops them."
    )
    add(
        "-c",
        "--concurrency",
        type=_number(1, 10_000),
        metavar="N",
        help="run up to N plain functions and N coroutines at once (default: 100 coroutines, and one function per core)",
    )
    add(
        "-Q",
        "--queue",
        "--queues",
        action="append",
        default=[],
        help="only run tasks from this queue; can be repeated (default: the queues that the app declares)",
    )
    add("--label", action="append", default=[], type=_label, metavar="KEY=VALUE", help="a label that jobs can require")
    add("--name", help="the worker's name in the cluster (default: HOST:PID)")
    add(
        "--lease",
        type=_number(3, 3600),
        default=30,
        metavar="SECONDS",
        help="how long the worker can be unreachable before its tasks are reassigned (default: 30)",
    )
    add(
        "--grace",
        type=_number(0, 3600),
        default=5,
        metavar="SECONDS",
        help="the grace period before a cancelled task is killed (default: 5)",
    )
    add(
        "--max-tasks",
        "--max-tasks-per-child",
        type=_number(1, 10**9),
        metavar="N",
        help="replace each task process after it has run N tasks",
    )
    add(
        "--max-memory",
        type=_size,
        metavar="SIZE",
        help="replace a task process that exceeds this memory limit, such as 500MiB; checked after each task",
    )
    add(
        "--preload",
        action=argparse.BooleanOptionalAction,
        help="import the app once, then fork the task processes (default: on with --celery, otherwise off)",
    )

    celery_flags.add_to(commands.choices["worker"])

    add = command(
        "apply", _apply, "Deploy the schedules that an app declares, and delete any that it no longer declares."
    )
    add(
        "--project",
        metavar="NAME",
        help="the project that owns this app's schedules; use the same name every time (default with --celery: the "
        "app's name)",
    )
    add("--dry-run", action="store_true", help="show what would change without changing anything")

    given = parser.parse_args()
    if bool(given.app) == bool(given.celery_app):
        commands.choices[given.command].error("specify the application exactly once, either as MODULE:APP or with -A")
    if given.celery_app:
        given.app, given.celery = given.celery_app, True
    if given.command == "apply" and not (given.project or given.celery):
        commands.choices["apply"].error("the following arguments are required: --project")
    return given


def _work(given: argparse.Namespace) -> None:
    if os.name != "posix":
        raise RelaisError("workers require Linux; other systems can only submit tasks")
    from .worker import Worker

    celery_flags.check(given)
    config = Config(
        app=given.app,
        concurrency=given.concurrency,
        queues=[name for names in given.queue for name in names.split(",")],
        labels=dict(given.label),
        name=given.name or celery_flags.worker_name(given.hostname),
        lease=given.lease,
        grace=given.grace,
        max_tasks=given.max_tasks,
        max_memory=given.max_memory or (given.max_memory_per_child or 0) << 10 or None,
        preload=given.celery if given.preload is None else given.preload,
        is_celery=given.celery,
        excluded_queues=[name for name in given.exclude_queues.split(",") if name],
        log_level=given.loglevel or "INFO",
        time_limit=given.time_limit,
        soft_time_limit=given.soft_time_limit,
    )
    with celery_flags.applied(given):
        Worker(config).run()


def _apply(given: argparse.Namespace) -> None:
    for line in load_application(given.app, is_celery=given.celery).apply(given.project, dry_run=given.dry_run):
        print(line)


def main() -> int:
    given = _arguments()
    try:
        given.run(given)
    except RelaisError as error:
        sys.exit(f"relais-jobs: {error}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
