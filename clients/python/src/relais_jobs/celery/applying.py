"""`relais-jobs apply --celery`: stores an application's schedules without touching those of other applications."""

from __future__ import annotations

from typing import Any

from .. import schedules
from ..errors import RelaisError
from ..values import Json
from . import beat, routing, scheduled
from .broker_url import DEFAULT_NAMESPACE
from .client import Client, namespace_of


def apply(app: Any, client: Client, name: str, project: str | None, *, dry_run: bool) -> list[str]:
    """`name` is the application's name, from which the project is derived unless it is given."""
    everything = scheduled.stored(client)
    is_named = project is not None
    project = project or _default_project(client, routing.plain_name(name), everything)

    stored = _in_project(project, everything)
    _check_namespace(client, project, stored)
    if not is_named:
        _check_tasks(app, project, stored)

    documents = beat.documents(app, client, project)
    if documents or stored or is_named:
        lines = schedules.store(client, project, documents, dry_run)
    else:
        lines = ["beat_schedule has no entries"]
    return lines + [f"warning: {warning}" for warning in beat.warnings(app)]


def _in_project(project: str, everything: list[Json]) -> list[Json]:
    return [schedule for schedule in everything if schedule["name"].startswith(f"{project.lower()}.")]


def _default_project(client: Client, name: str, everything: list[Json]) -> str:
    """Staging and production have the same name, so each namespace gets its own project."""
    qualified = routing.plain_name(f"{name}-{client.namespace}")
    if _in_project(qualified, everything):
        return qualified

    owners = {namespace_of(schedule["job"]) for schedule in _in_project(name, everything)}
    if client.namespace == DEFAULT_NAMESPACE:
        return name if owners <= {None, DEFAULT_NAMESPACE} else qualified
    if None in owners:
        # Taking them could stop production's schedules, and leaving them could run every entry twice.
        raise RelaisError(
            f"the project {name} has schedules from an earlier version, which don't say which namespace they belong to; "
            f"run this once with `--project {name}` to take them over for `{client.namespace}`, or with "
            f"`--project {qualified}` to leave them alone"
        )
    return name if owners == {client.namespace} else qualified


def _check_namespace(client: Client, project: str, stored: list[Json]) -> None:
    if other := next((schedule for schedule in stored if not client.owns(schedule["job"])), None):
        raise RelaisError(
            f"the project {project} has schedules of the namespace `{namespace_of(other['job'])}`, such as {other['name']}; "
            "choose another name with --project, or delete them with `relais schedules delete`"
        )


def _check_tasks(app: Any, project: str, stored: list[Json]) -> None:
    """Many applications are named `tasks` or `config`. One must not delete the schedules of another."""
    tasks = set(map(scheduled.task_of, stored))
    if tasks and tasks.isdisjoint([*app.tasks, *beat.tasks_of(app)]):
        raise RelaisError(
            f"the project {project} has only schedules of other tasks, such as {min(tasks)}; choose another name "
            f"with --project, or replace them with --project {project}"
        )
