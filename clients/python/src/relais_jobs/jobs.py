"""Handles for submitted work: a job, a group of jobs or a workflow run."""

from __future__ import annotations

import contextlib
import math
import time
import warnings
from datetime import datetime
from typing import Any, Generic, TypeVar, cast
from urllib.parse import quote

from .conversion import Annotations
from .current import running
from .errors import TRACEBACK_TITLE, JobFailed, RelaisError, RequestRefused
from .transport import HttpTransport, Transport
from .values import Duration, Json, duration, encode, moment
from .waits import Ended, Wait, Waits

R = TypeVar("R")

ENDED = ("succeeded", "failed", "cancelled", "expired")
# How much of the output is searched for a traceback that is longer than the end in the job's record.
TRACEBACK_BYTES_MAX = 256 << 10


class Handle(Generic[R]):
    """Base class for handles to jobs, groups and workflow runs."""

    _collection: str

    def __init__(self, transport: Transport, id: str, annotations: Annotations | None = None) -> None:
        self.id = id
        self._transport = transport
        self._annotations = annotations

    def _restore(self, result: Any) -> Any:
        return self._annotations.restore_result(result) if self._annotations else result

    @property
    def _path(self) -> str:
        return f"{self._collection}/{quote(self.id, safe='')}"

    def __repr__(self) -> str:
        return f"<{type(self).__name__} {self.id}>"

    def info(self) -> Json:
        """Fetches the current details from the API."""
        return cast(Json, self._transport.send("GET", self._path))

    def state(self) -> str:
        return str(self.info()["state"])

    def cancel(self) -> None:
        """Requests cancellation. Does nothing if the work has already finished."""
        try:
            self._transport.send("POST", f"{self._path}:cancel", b"{}")
        except RequestRefused as refused:
            if refused.status != 409 or self.state() not in ENDED:
                raise

    def result(self, timeout: float | None = None) -> R:
        """Waits for the work to finish and returns its result.

        Raises JobFailed if it didn't succeed, or TimeoutError if it is still unfinished after `timeout` seconds.
        """
        self._warn_in_task()
        return self._waits.result(Wait(self.id, self._look, timeout))

    async def aresult(self, timeout: float | None = None) -> R:
        self._warn_in_task()
        return await self._waits.aresult(Wait(self.id, self._look, timeout))

    @property
    def _waits(self) -> Waits:
        # Other transports have no connections to save.
        return self._transport.waits if isinstance(self._transport, HttpTransport) else Waits()

    def _warn_in_task(self) -> None:
        if (job := running.get(None)) and isinstance(self._transport, HttpTransport):
            advice = "this can deadlock if all workers end up waiting; use chain() or chord() instead"
            warnings.warn(f"task {job.task} is waiting for another job: {advice}", RuntimeWarning, stacklevel=3)

    def _look(self, hold: float, deadline: float) -> Ended[R] | None:
        info: Json = self._transport.send("GET", f"{self._path}?wait={duration(hold)}", wait=hold)
        if info["state"] in ENDED:
            return Ended(self._result(info))
        if time.monotonic() >= deadline:
            raise TimeoutError(f"{self.id} is still {info['state']}{self._why()}")
        return None

    def _why(self) -> str:
        return ""

    def _result(self, info: Json) -> R:
        raise NotImplementedError


class Job(Handle[R]):
    _collection = "jobs"

    def output(self) -> str:
        """Returns the output that the latest attempt has produced so far."""
        return str(self._transport.send("GET", f"{self._path}/logs"))

    def reschedule(self, *, delay: Duration | None = None, run_at: datetime | str | None = None) -> None:
        """Gives the job another start time. Raises RequestRefused if it is running or has finished."""
        if (delay is None) == (run_at is None):
            raise TypeError("pass either `delay` or `run_at`")
        start = {"run_at": moment(run_at)} if run_at is not None else {"delay": duration(delay or 0)}
        self._transport.send("PATCH", self._path, encode(start))

    def _why(self) -> str:
        return f": {self._transport.send('GET', f'{self._path}/explain')['why']}"

    def _result(self, info: Json) -> R:
        if info["state"] == "succeeded":
            return cast(R, self._restore(info["result"]))
        message = (info.get("error") or {}).get("message", "reason unknown")
        traceback = self._traceback(info["attempts"][-1]) if info["attempts"] else ""
        raise JobFailed(info["id"], info["state"], message, traceback)

    def _traceback(self, attempt: Json) -> str:
        """Returns the traceback from an attempt's output, or the last 4 KiB of output if there is none."""
        tail = output = str(attempt.get("output_tail") or "")
        if tail and TRACEBACK_TITLE not in tail and attempt["outcome"] == "failed" and attempt["worker"]:
            with contextlib.suppress(RelaisError):
                query = f"attempt={attempt['number']}&tail={TRACEBACK_BYTES_MAX}"
                output = self._transport.send("GET", f"{self._path}/logs?{query}")
        return output.rpartition(TRACEBACK_TITLE)[2] if TRACEBACK_TITLE in output else tail


class Group(Handle[list[R]]):
    """The jobs created by one `map` call. The group's result is a list of their results, in item order."""

    _collection = "groups"

    def jobs(self) -> list[Job[R]]:
        """Returns the jobs that the cluster has created so far, in order."""
        return [Job(self._transport, job["id"], self._annotations) for job in self._members("state")]

    def _members(self, fields: str) -> list[Json]:
        jobs: list[Json] = []
        cursor = ""
        while True:
            page = self._transport.send("GET", f"jobs?group={self.id}&limit=500&fields=array,{fields}{cursor}")
            jobs += page["jobs"]
            if page["next_cursor"] is None:
                return sorted(jobs, key=lambda job: int(job["array"]["index"]))
            cursor = f"&cursor={quote(page['next_cursor'])}"

    def _result(self, info: Json) -> list[R]:
        jobs = self._members("state,result")
        if info["state"] != "succeeded":
            for job in (job for job in jobs if job["state"] == "failed"):
                # This raises the job's own error. A second wait could stand in line behind the wait for this group.
                Job(self._transport, job["id"])._look(0, deadline=math.inf)
            raise JobFailed(self.id, info["state"], info["reason"] or "some jobs in the group didn't succeed")
        if len(jobs) != info["total"] or any(job["state"] != "succeeded" for job in jobs):
            raise RelaisError(f"some jobs in group {self.id} were deleted, so their results are unavailable")
        return [self._restore(job["result"]) for job in jobs]


class EmptyGroup(Group[R]):
    """The result of mapping over no items. It isn't stored in the cluster."""

    def info(self) -> Json:
        return {"id": self.id, "state": "succeeded", "total": 0}

    def cancel(self) -> None:
        """Does nothing, because an empty group has already finished."""

    def _look(self, hold: float, deadline: float) -> Ended[list[R]]:
        return Ended([])

    def _members(self, fields: str) -> list[Json]:
        return []


class Run(Handle[Json]):
    """A workflow run. Its result is a dict that maps each step's name to that step's result."""

    _collection = "runs"

    def _result(self, info: Json) -> Json:
        if info["state"] != "succeeded":
            raise JobFailed(self.id, info["state"], info["error"] or "reason unknown")
        steps = info["steps"].items()
        for name, step in steps:
            if step.get("group") and step["state"] == "succeeded" and step.get("results") is None:
                raise RelaisError(f"the results of step {name} are too large or unreadable; see group {step['group']}")
        return {name: step.get("result") if step.get("results") is None else step["results"] for name, step in steps}
