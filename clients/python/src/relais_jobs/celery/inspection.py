"""Answers Celery's read-only inspect commands from the cluster's worker list, so that health checks keep working."""

from __future__ import annotations

import functools
import re
import time
from collections.abc import Callable
from datetime import datetime
from typing import Any

from kombu.matcher import match
from kombu.utils.functional import maybe_list

from ..values import Json
from . import messages, routing
from .client import Client, list_jobs
from .records import RECORD_TASK

# A worker describes itself with these labels.
APP_LABEL = "celery_app"
CONCURRENCY_LABEL = "celery_concurrency"
STARTED_LABEL = "celery_started"

_NAME_WITH_PID = re.compile(r"(?P<host>.+):(?P<pid>\d+)")


def hostname_of(worker_name: str) -> str:
    """Returns a worker's Celery hostname. A name set with `--name` is returned unchanged."""
    parts = _NAME_WITH_PID.fullmatch(worker_name)
    if not parts:
        return worker_name
    return parts["host"] if "@" in parts["host"] else f"celery@{parts['host']}"


def name_of(app: Any) -> str | None:
    return str(app.main)[:200] if app.main and app.main != "__main__" else None


class Inspection:
    """Handles one `app.control` command."""

    def __init__(self, app: Any, client: Client, command: Json) -> None:
        self.app = app
        self.client = client
        self.command = command
        self.own_tasks = {routing.job_task(name) for name in app.tasks if not routing.is_built_in(name)}

    def workers(self) -> dict[str, Json]:
        """Returns this application's workers that the command targets, keyed by the name they reply under."""
        found: dict[str, Json] = {}
        for worker in self.client.transport.send("GET", "workers")["workers"]:
            hostname = hostname_of(worker["name"])
            if not self._is_own(worker):
                continue

            # Two workers on one machine have the same hostname unless `-n` tells them apart.
            unused = [name for name in (hostname, worker["name"]) if name not in found]
            if name := next(filter(self._is_addressed, unused), None):
                found[name] = worker
        return found

    def _is_addressed(self, name: str) -> bool:
        if self.command.get("destination"):
            return name in self.command["destination"]
        pattern = self.command.get("pattern")
        return not pattern or bool(match(name, pattern, self.command.get("matcher") or "glob"))

    def _is_own(self, worker: Json) -> bool:
        labels, tasks = worker["labels"], worker["tasks"]
        if not tasks:
            # After a failover, the cluster knows nothing about a fully busy worker but its jobs. It must not look dead.
            jobs = self._jobs_of(worker)
            return any(not self.own_tasks or job["requires"]["task"] in self.own_tasks for job in jobs)

        if worker.get("namespace", self.client.namespace) != self.client.namespace:
            return False
        # Applications can share a name, and also the tasks of a library, so both have to match as far as they are known.
        own_name, worker_name = name_of(self.app), labels.get(APP_LABEL)
        if own_name and worker_name and own_name != worker_name:
            return False
        return not (self.own_tasks or {RECORD_TASK}).isdisjoint(tasks)

    @functools.cached_property
    def _running(self) -> list[Json]:
        jobs = list_jobs(self.client, "state=running&fields=requires,labels,attempts")
        return [job for job in jobs if job["requires"].get("task") and self.client.owns(job)]

    def _jobs_of(self, worker: Json) -> list[Json]:
        return [job for job in self._running if job["attempts"][-1]["worker"] == worker["name"]]

    def answer_for(self, method: str) -> Callable[[str, Json], Any] | None:
        """Returns the function that builds one worker's reply, or None if Relais doesn't support the command."""
        answers: dict[str, Callable[[str, Json], Any]] = {
            "ping": lambda *_: {"ok": "pong"},
            "active": self._active,
            "active_queues": self._active_queues,
            "query_task": self._query_task,
            "registered": self._registered,
            "stats": self._stats,
            # Tasks wait in the cluster, not in a worker.
            "reserved": lambda *_: [],
            "scheduled": lambda *_: [],
        }
        return answers.get(method)

    def _active(self, name: str, worker: Json) -> list[Json]:
        is_safe = self.command["arguments"].get("safe")
        jobs = [job for job in self._jobs_of(worker) if job["requires"]["task"] != RECORD_TASK]
        return [_request_of(self.client.job(job["id"]).info(), name, is_safe=bool(is_safe)) for job in jobs]

    def _query_task(self, name: str, worker: Json) -> Json:
        ids = maybe_list(self.command["arguments"].get("ids")) or ()
        return {request["id"]: ["active", request] for request in self._active(name, worker) if request["id"] in ids}

    def _active_queues(self, _name: str, worker: Json) -> list[Json]:
        known = {routing.plain_name(name): queue for name, queue in self.app.amqp.queues.items()}
        # A worker that lists no queues consumes all of them, or hasn't told the new dispatcher yet.
        queues = [known.get(name) or self.app.amqp.queues.new_missing(name) for name in worker["queues"] or known]
        return [queue.as_dict(recurse=True) for queue in queues]

    def _registered(self, _name: str, worker: Json) -> list[str]:
        names = {routing.job_task(name): name for name in self.app.tasks}
        return sorted(names.get(task, task) for task in worker["tasks"] if not routing.is_built_in(task))

    def _stats(self, _name: str, worker: Json) -> Json:
        labels = worker["labels"]
        parts = _NAME_WITH_PID.fullmatch(worker["name"])
        started = labels.get(STARTED_LABEL)
        return {
            "pid": int(parts["pid"]) if parts else None,
            "uptime": max(0, round(time.time() - int(started))) if started else 0,
            "pool": {"max-concurrency": int(labels.get(CONCURRENCY_LABEL, worker["running"]))},
            "broker": {"transport": "relais", "virtual_host": self.client.namespace},
        }


def _request_of(job: Json, hostname: str, *, is_safe: bool) -> Json:
    payload = job["payload"] if isinstance(job["payload"], dict) else {}
    headers = messages.headers_of(job["id"], job["requires"]["task"], payload)
    started_at = datetime.fromisoformat(job["attempts"][-1]["started_at"].replace("Z", "+00:00"))
    is_shown = not is_safe and "args" in payload
    return {
        "id": headers["id"],
        "name": headers["task"],
        "type": headers["task"],
        "args": payload["args"] if is_shown else headers.get("argsrepr", ""),
        "kwargs": payload.get("kwargs", {}) if is_shown else headers.get("kwargsrepr", ""),
        "hostname": hostname,
        "time_start": started_at.timestamp(),
        "delivery_info": {"exchange": "", "routing_key": payload.get("celery", {}).get("queue", job["queue"])},
    }
