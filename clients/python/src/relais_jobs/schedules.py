"""Deploys the schedules that are declared on tasks."""

from __future__ import annotations

import hashlib
import re
from urllib.parse import quote

from .app import DEFAULT_NAMESPACE, Relais
from .errors import RelaisError, RequestRefused
from .schedule_types import Schedule, Schedules, declared
from .values import Json, duration, encode

__all__ = ["Schedule", "Schedules", "apply", "declared", "missing", "store", "stored"]

NAME_CHARS_MAX = 64


def _default_name(task: str, index: int) -> str:
    name = re.sub(r"[^a-z0-9._-]", "-", task.lower()).lstrip("._-") + (f"-{index + 1}" if index else "")
    if len(name) <= NAME_CHARS_MAX:
        return name

    digest = hashlib.sha256(name.encode()).hexdigest()[:8]
    return f"{name[: NAME_CHARS_MAX - len(digest) - 1]}-{digest}"


def _qualified(app: Relais, name: str) -> str:
    """Staging and production run the same code, so their schedules and projects need different names."""
    return name if app.namespace == DEFAULT_NAMESPACE else _default_name(f"{name}-{app.namespace}", 0)


def _documents(app: Relais) -> list[Json]:
    documents = []
    for task in app.tasks.values():
        for index, schedule in enumerate(task.schedules):
            try:
                job = task.spec(schedule.args, dict(schedule.kwargs))
            except TypeError as error:
                raise RelaisError(f"the schedule for {task.name} has invalid arguments: {error}") from None

            name = _qualified(app, schedule.name or _default_name(task.name, index))
            times = {"cron": schedule.cron} if schedule.every is None else {"every": duration(schedule.every)}
            documents.append(
                {"schedule": name, **times, "time_zone": schedule.time_zone, "job": job, **schedule.fields}
            )
    return documents


def missing(app: Relais) -> list[str]:
    """Returns the names of declared schedules that are missing from the cluster."""
    names = {document["schedule"] for document in _documents(app)}
    existing = app.transport.send("GET", "schedules")["schedules"] if names else []
    return sorted(names - {schedule["name"] for schedule in existing})


def apply(app: Relais, project: str, dry_run: bool = False) -> list[str]:
    """Stores the declared schedules and deletes any others in `project`. Returns lines describing the changes.
    """
    return store(app, _qualified(app, project), _documents(app), dry_run)


def store(app: Relais, project: str, documents: list[Json], dry_run: bool) -> list[str]:
    lines = _replace(app, project, documents, dry_run) if documents else _delete_all(app, project, dry_run)
    return (lines or ["no tasks have schedules"]) + (["this was a dry run; nothing was changed"] if dry_run else [])


def stored(app: Relais, project: str) -> list[Json]:
    documents = app.transport.send("GET", f"export?project={quote(_owner(project))}")["documents"]
    return [document for document in documents if "schedule" in document]


def _owner(project: str) -> str:
    """Prefixes the name, so that a Python project and a YAML project with the same name don't share objects."""
    return f"python-{project}"


def _replace(app: Relais, project: str, documents: list[Json], dry_run: bool) -> list[str]:
    def with_names(text: str) -> str:
        return re.sub(r"/documents/(\d+)/?", lambda found: f"{documents[int(found[1])]['schedule']}: ", text)

    body = encode({"project": _owner(project), "documents": documents, "prune": True})
    try:
        answer = app.transport.send("POST", f"apply?dry_run={int(dry_run)}", body)
    except RequestRefused as refused:
        raise RelaisError(f"no schedules were changed: {with_names(str(refused))}") from None

    warnings = [with_names(f"warning: {one['pointer']} {one['detail']}") for one in answer["warnings"]]
    return [f"{one['action']} {one['name']}" for one in answer["objects"]] + warnings


def _delete_all(app: Relais, project: str, dry_run: bool) -> list[str]:
    """Deletes the schedules one by one, because the cluster rejects an `apply` request that has no documents."""
    names = [document["schedule"] for document in stored(app, project)]
    if not dry_run:
        for name in names:
            app.transport.send("DELETE", f"schedules/{quote(name)}")
    return [f"delete {name}" for name in names]
