"""`relais-jobs apply --celery`: stores an application's schedules without touching those of other applications."""

from __future__ import annotations

from typing import Any

from .. import schedules
from ..app import DEFAULT_NAMESPACE
from ..errors import RelaisError
from ..values import Json
from . import beat, routing, scheduled
from .client import Client, namespace_of


def apply(app: Any, client: Client, name: str, project: str | None, *, dry_run: bool) -> list[str]:
    """Stores the application's schedules. If `project` is None, it is derived from the application's `name`."""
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
    """Returns a separate project for each namespace, because staging and production use the same application name."""
    qualified = routing.plain_name(f"{name}-{client.namespace}")
    if _in_project(qualified, everything):
        return qualified

    owners = {namespace_of(schedule["job"]) for schedule in _in_project(name, everything)}
    if client.namespace == DEFAULT_NAMESPACE:
        return name if owners <= {None, DEFAULT_NAMESPACE} else qualified
    if None in owners:
        # Taking them could stop production's schedules, and leaving them could run every entry twice.
        raise RelaisError(
            f"project {name} contains schedules that an earlier version saved with no namespace; run this command once "
            f"with `--project {name}` to move them to namespace `{client.namespace}`, or with `--project {qualified}` "
            "to leave them alone"
        )
    return name if owners == {client.namespace} else qualified


def _check_namespace(client: Client, project: str, stored: list[Json]) -> None:
    if other := next((schedule for schedule in stored if not client.owns(schedule["job"])), None):
        raise RelaisError(
            f"project {project} contains schedules from namespace `{namespace_of(other['job'])}`, such as "
            f"{other['name']}; delete them with `relais schedules delete`, or choose another name with --project"
        )


def _check_tasks(app: Any, project: str, stored: list[Json]) -> None:
    """Stops applications that share a name, such as `tasks` or `config`, from deleting each other's schedules."""
    tasks = set(map(scheduled.task_of, stored))
    if tasks and tasks.isdisjoint([*app.tasks, *beat.tasks_of(app)]):
        raise RelaisError(
            f"project {project} only contains schedules for tasks that aren't in this application, such as "
            f"{min(tasks)}; pass --project {project} to replace those schedules, or choose another project name"
        )
