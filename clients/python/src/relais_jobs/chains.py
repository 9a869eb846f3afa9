"""Chains of tasks that pass results along.

All of a chain's jobs are stored together and linked by dependencies, so no process has to wait between them. The
`input` field in a later job's payload describes the input it expects, which the worker reads from the job's
dependencies.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from . import handover, pauses
from .app import Call, Task
from .conversion import Annotations
from .errors import Fail, Postpone, RelaisError, RequestRefused, Unreachable
from .handover import Input
from .jobs import EmptyGroup, Group, Handle, Job
from .submits import new_key, submit_all
from .transport import Transport
from .values import Json

__all__ = ["Call", "Chain", "Part", "SubmittedChain", "chain", "chord", "read_input"]

MASK = "***"

# So many jobs fit into one atomic batch.
JOBS_MAX = 1000
# The seconds after which a task tries again if it could not read its input.
INPUT_RETRY = 5


@dataclass(frozen=True)
class _Output:
    """The dependencies and input for the next part of a chain."""

    parents: list[Json]
    # "job" or "group" for the result of one parent, or a list with "job" for each parent.
    shape: Any
    # The annotations of the tasks that give those results, where they are known.
    sources: tuple[Annotations | None, ...] = ()


class Chain:
    """A sequence of parts that run one after another. Created by `chain` and `chord`."""

    def __init__(self, parts: Iterable[Part]) -> None:
        self.parts = [part if isinstance(part, (Call, Chain, Handle)) else _side_by_side(part) for part in parts]
        if not self.parts:
            raise TypeError("a chain needs at least one call")

    def check(self) -> None:
        """Validates the chain without contacting the cluster. Raises an error if it is invalid."""
        self._plan("")

    def _plan(self, key: str) -> _Plan:
        plan = _Plan(key)
        output = plan.add(self, None)
        if output.shape != "job" or "ref" not in output.parents[0]:
            raise TypeError(
                "a chain must end with a single call, which provides its result; add a call after the last list"
            )
        if len(plan.specs) > JOBS_MAX:
            raise ValueError(f"a chain is limited to {JOBS_MAX} calls; for more, use chord(task.map(items), call)")
        return plan

    def submit(self, *, key: str | None = None) -> SubmittedChain:
        """Submits all of the chain's jobs atomically. Reusing a `key` within 24 hours returns the original chain."""
        plan = self._plan(key or new_key())
        app = plan.tasks[-1].app
        ids = submit_all(app.transport, app.middleware, plan.specs)
        jobs: list[Job[Any]] = [
            Job(app.transport, id, task.annotations) for id, task in zip(ids, plan.tasks, strict=True)
        ]
        return SubmittedChain(jobs, plan.earlier)


Part = Call[Any] | Chain | Job[Any] | Group[Any] | Iterable[Call[Any] | Chain]


def _side_by_side(parts: object) -> list[Any]:
    calls = list(parts) if isinstance(parts, Iterable) else [parts]
    for call in calls:
        if not isinstance(call, (Call, Chain)):
            raise TypeError(f"{call!r} can't be part of a chain; use task.bind(…)")
    return calls


def chain(*parts: Part) -> Chain:
    """Creates a chain in which each call receives the previous result as its first argument.

    The calls in a list run in parallel, and the next call receives a list of their results.
    """
    return Chain(parts)


def chord(calls: Iterable[Call[Any] | Chain] | Group[Any], then: Call[Any] | Chain) -> Chain:
    """Creates a chain that runs `calls` in parallel, then passes the list of their results to `then`."""
    return Chain([calls, then])


class _Plan:
    """A chain's jobs, in dependency order."""

    def __init__(self, key: str) -> None:
        self.key = key
        self.specs: list[Json] = []
        self.tasks: list[Task[..., Any]] = []
        self.earlier: list[Handle[Any]] = []

    def add(self, part: Any, before: _Output | None) -> _Output:
        if isinstance(part, Call):
            return self._add_call(part, before)
        if isinstance(part, Handle):
            return self._add_submitted(part, before)

        if isinstance(part, Chain):
            output = self.add(part.parts[0], before)
            for later in part.parts[1:]:
                output = self.add(later, output)
            return output

        if not part:
            # What follows an empty list must still wait for what came before it.
            return _Output(before.parents if before else [], [])
        outputs = [self.add(one, before) for one in part]
        if any(one.shape != "job" for one in outputs):
            raise TypeError("a chain inside a list must end with a single call")
        return _Output(
            [one.parents[0] for one in outputs], ["job"] * len(outputs), tuple(one.sources[0] for one in outputs)
        )

    def _add_submitted(self, work: Handle[Any], before: _Output | None) -> _Output:
        if before is not None or not isinstance(work, (Job, Group)):
            raise TypeError("only the first part of a chain can be a submitted job or map; use task.bind(…)")
        if isinstance(work, EmptyGroup):
            return _Output([], [])

        self.earlier.append(work)
        return _Output([{"id": work.id}], "group" if isinstance(work, Group) else "job", (work._annotations,))

    def _add_call(self, call: Call[Any], before: _Output | None) -> _Output:
        if before is not None and call.takes_input:
            _check_types(call, before)
            spec = call.task.spec((None, *call.args), call.kwargs)
            del spec["payload"]["args"][0]
            spec["payload"]["input"] = before.shape
        else:
            spec = call.task.spec(call.args, call.kwargs)

        # The cluster would refuse such a job by itself, and leave half of the chain.
        if "idempotency_key" in spec or "unique" in spec:
            raise TypeError(
                f"{call.task.name} can't have its own key inside a chain; set a key for the whole chain with "
                ".submit(key=…)"
            )
        if before is not None:
            if "depends_on" in spec:
                raise TypeError("`depends_on` is only allowed on the first calls in a chain")
            spec["depends_on"] = before.parents
            if before.parents:
                pauses.add_to(spec)

        name = f"call-{len(self.specs)}"
        self.specs.append(spec | {"ref": name, "idempotency_key": f"{self.key}/{name}"})
        self.tasks.append(call.task)
        return _Output([{"ref": name}], "job", (call.task.annotations,))


def _check_types(call: Call[Any], before: _Output) -> None:
    name = call.task.name
    annotations = call.task.annotations
    hint = annotations.first_hint((None, *call.args), call.kwargs)

    for source in filter(None, dict.fromkeys(before.sources)):
        if annotations.loses_type_of(source):
            raise TypeError(
                f"{name} would receive raw JSON; annotate its first parameter to match the previous task's result"
            )
        handover.check_link(name, hint, source)


class SubmittedChain(Job[Any]):
    """A handle for a submitted chain's last job. `jobs` lists all of the chain's jobs."""

    def __init__(self, jobs: list[Job[Any]], earlier: list[Handle[Any]]) -> None:
        super().__init__(jobs[-1]._transport, jobs[-1].id, jobs[-1]._annotations)
        self.jobs = jobs
        self._all = [*earlier, *jobs]

    def cancel(self) -> None:
        """Cancels all of the chain's jobs, in reverse order so that no job can start in the meantime."""
        for work in reversed(self._all):
            work.cancel()

    def _result(self, info: Json) -> Any:
        if info["state"] == "cancelled":
            for work in self._all:
                cause = work.info()
                if cause["state"] in ("failed", "expired"):
                    return work._result(cause)
        return super()._result(info)


def _has_secrets(work: Handle[Any]) -> bool:
    # All jobs of a group have the same payload.
    job: Handle[Any] = work.jobs()[0] if isinstance(work, Group) else work
    info = job.info()
    if info.get("secrets"):
        return True

    payload = info["payload"]
    if not isinstance(payload, dict):
        return False

    maps = [value for value in payload.values() if isinstance(value, dict)]
    inner_maps = [value for outer in maps for value in outer.values() if isinstance(value, dict)]
    return any("secret" in value for value in maps + inner_maps)


def _task_name(work: Handle[Any], info: Json) -> str:
    if isinstance(work, Group):
        # All jobs of a group have the same task.
        jobs = work._transport.send("GET", f"jobs?group={work.id}&limit=1&fields=requires")["jobs"]
        info = jobs[0] if jobs else {}
    return str((info.get("requires") or {}).get("task"))


def read_input(transport: Transport, tasks: Mapping[str, Task[..., Any]], shape: Any, parents: list[str]) -> Input:
    """Returns the result of the previous part of the chain. `tasks` lists what is registered on this worker."""
    kinds = shape if isinstance(shape, list) else [shape]
    gone = (
        "the result of an earlier task in the chain was deleted; increase the retention period and resubmit the chain"
    )
    if len(parents) < len(kinds):
        raise Fail(gone)

    results = []
    for kind, id in zip(kinds, parents, strict=False):
        work: Handle[Any] = Group(transport, id) if kind == "group" else Job(transport, id)
        try:
            info = work.info()
            result = work._result(info)
            task = tasks.get(_task_name(work, info))
            is_masked = MASK in repr(result) and _has_secrets(work)
        except (Unreachable, RequestRefused) as error:
            if isinstance(error, Unreachable) or error.status == 429 or error.status >= 500:
                raise Postpone(INPUT_RETRY) from error
            raise Fail(gone if error.status == 404 else f"can't read the result of {id}: {error}") from error
        except RelaisError as error:
            raise Fail(f"can't read the result of {id}: {error}") from error

        if is_masked:
            raise Fail(
                f"the result of {id} contains a secret, which was masked as {MASK}; don't include secrets in results"
            )

        source = task.annotations if task else None
        if kind == "group":
            results.append(handover.joined([handover.input_of(item, source) for item in result]))
        else:
            results.append(handover.input_of(result, source))
    return handover.joined(results) if isinstance(shape, list) else results[0]
