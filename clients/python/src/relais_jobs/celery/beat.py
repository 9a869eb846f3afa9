"""Converts `beat_schedule` entries to Relais schedules."""

from __future__ import annotations

import math
import sys
from collections.abc import Collection, Iterator
from typing import Any

from celery import schedules
from celery.backends.base import DisabledBackend
from celery.beat import BeatLazyFunc

from ..errors import RelaisError
from ..values import Json, duration
from . import messages, publishing, routing, scheduled
from .client import Client

# Each run has its own.
HEADERS_OF_ONE_RUN = ("id", "root_id", "origin", "expires")
CLEANUP_TASK = "celery.backend_cleanup"
KEEP_BEAT = "keep using `celery beat` instead"


def documents(app: Any, client: Client, project: str) -> list[Json]:
    found, problems = [], []
    for name, entry in app.conf.beat_schedule.items():
        try:
            times = _times_of(schedules.maybe_schedule(entry["schedule"], entry.get("relative", False), app=app))
            work = _work_of(app, client, entry)
        except (KeyError, TypeError, ValueError) as error:
            cause = f"it has no {error} key" if isinstance(error, KeyError) else error
            problems.append(f"can't convert beat_schedule entry {name!r} to a schedule: {cause}")
            continue

        # Like beat, the cluster runs an entry once when it has been away.
        found.append({"schedule": routing.plain_name(f"{project}.{name}"), **times, "missed": "once", **work})

    if problems:
        raise RelaisError("\n".join(problems))
    return found


def _times_of(schedule: Any) -> Json:
    if isinstance(schedule, schedules.crontab) and _has_usual_times(schedule, schedules.crontab):
        return {"cron": cron_of(schedule), "time_zone": _zone_of(schedule)}
    if not (isinstance(schedule, schedules.schedule) and _has_usual_times(schedule, schedules.schedule)):
        raise TypeError(
            f"`{type(schedule).__name__}` schedules aren't supported; use a crontab or an interval, or {KEEP_BEAT}"
        )

    if schedule.seconds < 1 or schedule.seconds % 1:
        raise ValueError(f"its interval is {schedule.seconds:g}s; use a whole number of seconds, or {KEEP_BEAT}")
    return {"every": f"{schedule.seconds:.0f}s"}


def _has_usual_times(schedule: Any, base: Any) -> bool:
    kind = type(schedule)
    return kind.is_due is base.is_due and kind.remaining_estimate is base.remaining_estimate


def _zone_of(crontab: Any) -> str:
    """`nowfun` is the usual way to give a single entry a different time zone."""
    zone = crontab.now().tzinfo if crontab.nowfun else crontab.tz
    name = getattr(zone, "key", None) or getattr(zone, "zone", None) or str(zone)
    if name != "UTC" and not hasattr(zone, "key") and not hasattr(zone, "zone"):
        raise ValueError("its time zone has no name; set `timezone` to a named zone such as Europe/Paris")
    return str(name)


def cron_of(crontab: Any) -> str:
    days = _field(crontab.day_of_month, range(1, 32))
    weekdays = _field(crontab.day_of_week, range(7))
    # In cron, one of the two is enough. The plus demands both, as Celery does.
    if not days.startswith("*") and not weekdays.startswith("*"):
        weekdays = f"+{weekdays}"

    minutes = _field(crontab.minute, range(60))
    hours = _field(crontab.hour, range(24))
    return " ".join([minutes, hours, days, _field(crontab.month_of_year, range(1, 13)), weekdays])


def _field(values: Collection[int], possible: range) -> str:
    chosen = sorted(values)
    if chosen == list(possible):
        return "*"
    if len(chosen) > 2 and chosen == list(possible[:: chosen[1] - chosen[0]]):
        return f"*/{chosen[1] - chosen[0]}"

    runs: list[list[int]] = []
    for value in chosen:
        if runs and runs[-1][-1] == value - 1:
            runs[-1].append(value)
        else:
            runs.append([value])
    return ",".join(f"{run[0]}-{run[-1]}" if len(run) > 1 else str(run[0]) for run in runs)


def _work_of(app: Any, client: Client, entry: Json) -> Json:
    args = entry.get("args") or ()
    kwargs = entry.get("kwargs") or {}
    if any(isinstance(value, BeatLazyFunc) for value in (*args, *kwargs.values())):
        raise TypeError(f"BeatLazyFunc arguments aren't supported; call the function inside the task, or {KEEP_BEAT}")

    task = app.tasks.get(entry["task"])
    options = {**(task._get_exec_options() if task else {}), **(entry.get("options") or {})}
    expires = options.pop("expires", None)
    countdown = options.pop("countdown", None)
    if options.get("eta") or not isinstance(expires or 0, (int, float)):
        raise TypeError(
            "its options contain an absolute time; use `countdown` and `expires` with a number of seconds, or "
            f"{KEEP_BEAT}"
        )

    with publishing.capture() as sent, scheduled.without_publish_signals():
        app.send_task(entry["task"], args, kwargs, **options)
    message = sent[0]
    message.headers = message.headers_without(*HEADERS_OF_ONE_RUN) | {scheduled.BEAT_HEADER: True}
    if len(message.body) > messages.BODY_BYTES_MAX:
        raise ValueError("its arguments are too large; store the data elsewhere and pass a reference to it")

    job = messages.job_of(client, message, publishing.required_task(message))
    if countdown:
        job["delay"] = duration(countdown)
    if not expires:
        return {"job": job}

    job["payload"]["celery"][scheduled.EXPIRES_KEY] = expires
    return {"job": job, "start_deadline": f"{math.ceil(expires)}s"}


def warnings(app: Any) -> Iterator[str]:
    """Yields a warning for each feature in use that only works with `celery beat`."""
    keeps_results = not (app.backend.supports_autoexpire or isinstance(app.backend, DisabledBackend))
    if keeps_results and app.conf.result_expires and CLEANUP_TASK not in tasks_of(app):
        yield (
            f"beat's built-in {CLEANUP_TASK} entry is not applied, so expired results won't be deleted; add that "
            "task to beat_schedule, or keep using `celery beat`"
        )

    yield from _entries_in_database(app)
    if app.conf.beat_scheduler != "celery.beat:PersistentScheduler":
        yield (
            f"entries that exist only in {app.conf.beat_scheduler} are not applied; if you keep running `celery beat` "
            "for them, the entries in beat_schedule will run twice"
        )

    get_client = getattr(sys.modules.get("sentry_sdk"), "get_client", None)
    if get_client and getattr(get_client().get_integration("celery"), "monitor_beat_tasks", False):
        yield (
            "Relais schedules don't send check-ins for Sentry's monitor_beat_tasks; decorate these tasks with "
            "@sentry_sdk.monitor, or use Relais alerts"
        )


def _entries_in_database(app: Any) -> Iterator[str]:
    """django-celery-beat is usually selected on beat's command line, so it can only be detected via INSTALLED_APPS."""
    models = sys.modules.get("django_celery_beat.models")
    if models is None:
        return

    try:
        entries = list(models.PeriodicTask.objects.values_list("name", "task", "enabled"))
    except Exception as error:  # noqa: BLE001 - each database driver has its own errors
        yield f"the entries in django-celery-beat's database are not applied, and can't be listed: {error}"
        return

    for name, task, is_enabled in entries:
        if name in app.conf.beat_schedule:
            state = "edits in the Django admin are" if is_enabled else "it is disabled there, but that setting is"
            yield f"entry {name!r} is also in django-celery-beat's database; {state} ignored"
        elif is_enabled and task != CLEANUP_TASK:
            yield (
                f"entry {name!r} ({task}) exists only in django-celery-beat's database, so it is not applied; add it "
                "to beat_schedule, or keep using `celery beat` instead of `apply`"
            )


def tasks_of(app: Any) -> list[str]:
    return [entry["task"] for entry in app.conf.beat_schedule.values() if "task" in entry]
