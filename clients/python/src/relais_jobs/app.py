"""The client of a cluster, with the tasks of an application."""

from __future__ import annotations

import functools
import inspect
import os
import warnings
from collections.abc import Callable, Coroutine, Mapping, Sequence
from typing import TYPE_CHECKING, Any, ParamSpec, Protocol, TypeVar, overload
from urllib.parse import quote

from . import options as job_options
from .jobs import Job, Run
from .options import Options
from .settings import Settings
from .tasks import CoroutineTask, PlainTask, Task, name_of
from .transport import HttpTransport, Transport
from .values import Json, check, encode

if TYPE_CHECKING:
    from typing_extensions import Unpack

P = ParamSpec("P")
R = TypeVar("R")


class Decorator(Protocol):
    @overload
    def __call__(self, function: Callable[P, Coroutine[Any, Any, R]], /) -> CoroutineTask[P, R]: ...  # type: ignore[overload-overlap]
    @overload
    def __call__(self, function: Callable[P, R], /) -> PlainTask[P, R]: ...


class Relais:
    """A client. It connects with its first request.

    `addr` and `token` default to RELAIS_ADDR and RELAIS_TOKEN, or to the context of `relais login`. `ca` is a file with
    the certificate authority. A request is repeated for `retry_for` seconds while no node serves it.
    """

    def __init__(
        self,
        addr: str | Sequence[str] | None = None,
        token: str | None = None,
        *,
        ca: str | os.PathLike[str] | None = None,
        retry_for: float = 10,
    ) -> None:
        self.tasks: dict[str, Task[..., Any]] = {}
        self.connect: Callable[[], HttpTransport] = lambda: HttpTransport(Settings.find(addr, token, ca), retry_for)

    @functools.cached_property
    def transport(self) -> Transport:
        return self.connect()

    @overload
    def task(self, function: Callable[P, Coroutine[Any, Any, R]], /) -> CoroutineTask[P, R]: ...  # type: ignore[overload-overlap]
    @overload
    def task(self, function: Callable[P, R], /) -> PlainTask[P, R]: ...
    @overload
    def task(self, /, *, name: str | None = None, **options: Unpack[Options]) -> Decorator: ...

    def task(
        self, function: Callable[..., Any] | None = None, /, *, name: str | None = None, **options: Unpack[Options]
    ) -> Any:
        """Makes a function a task. Its name is `module.function`, unless you give another."""

        def register(function: Callable[..., Any]) -> Task[..., Any]:
            if "key" in options:
                raise TypeError("with `key` here, all calls would be one job; use task.options(key=...)")
            kind = CoroutineTask if inspect.iscoroutinefunction(function) else PlainTask
            task: Task[..., Any] = kind(self, function, name or name_of(function), options)
            if task.name in self.tasks and name_of(self.tasks[task.name].function) != name_of(function):
                raise ValueError(f"two tasks have the name {task.name}; give one of them another")
            self.tasks[task.name] = task
            return task

        return register(function) if function else register

    def submit(self, spec: Mapping[str, Any], **options: Unpack[Options]) -> Job[Any]:
        """Submits a job in the form of the HTTP API."""
        job = job_options.apply(options, dict(spec))
        job.setdefault("idempotency_key", os.urandom(16).hex())
        answer = self.transport.send("POST", "jobs", encode(job))
        for warning in answer.get("warnings", []):
            warnings.warn(f"{warning['pointer']} {warning['detail']}", stacklevel=3)
        return Job(self.transport, answer.get("id") or answer["group"])

    def call(
        self, name: str, args: Sequence[Any] = (), kwargs: Json | None = None, **options: Unpack[Options]
    ) -> Job[Any]:
        """Submits a task whose code is not here."""
        payload = {"args": list(args), "kwargs": kwargs or {}}
        check(payload, "the call")
        return self.submit(
            {"kind": "external", "name": name, "requires": {"task": name}, "payload": payload}, **options
        )

    def command(self, command: Sequence[str], env: Json | None = None, **options: Unpack[Options]) -> Job[Any]:
        """Submits a program with its arguments, which a node runs."""
        if isinstance(command, str):
            raise TypeError("a command is a list, like ['sh', '-c', 'echo hello']")
        return self.submit({"kind": "exec", "payload": {"command": list(command), "env": env or {}}}, **options)

    def copy(self, source: str | Json, target: str | Json, mode: str = "copy", **options: Unpack[Options]) -> Job[Any]:
        """Submits a copy. Each end is `connection:path`, an absolute path, a URL, or its fields in the API."""
        payload = {"from": _end_of_copy(source), "to": _end_of_copy(target), "mode": mode}
        return self.submit({"kind": "copy", "payload": payload}, **options)

    def run(self, workflow: str, params: Json | None = None, *, key: str | None = None) -> Run:
        """Starts a run of a stored workflow."""
        check(params, "params")
        path, body = f"workflows/{quote(workflow, safe='')}:run", encode({"params": params or {}})
        return Run(self.transport, self.transport.send("POST", path, body, key=key or os.urandom(16).hex())["id"])

    def job(self, id: str) -> Job[Any]:
        """Returns the handle of a job, without a request."""
        return Job(self.transport, id)


def _end_of_copy(end: str | Json) -> Json:
    if not isinstance(end, str):
        return end
    if end.startswith(("http://", "https://")):
        return {"url": end}
    connection, colon, path = end.partition(":")
    return {"connection": connection, "path": path} if colon and not end.startswith("/") else {"path": end}
