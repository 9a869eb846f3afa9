"""Derives a Celery task's state from its jobs.

A task usually has one job. It has several after `replace`, after a retry with different arguments, or if it has
records. A job's result is either the task's return value or `{"celery": STORED}`, where STORED always contains
`status`.
"""

from __future__ import annotations

import json
import re
from typing import Any, NamedTuple

from celery import states

from ..errors import RelaisError, RequestRefused
from ..jobs import ENDED
from ..values import Json
from .client import Client, label_filter, list_jobs
from .messages import ID_LABEL
from .records import RECORD_TASK

FIELDS = "fields=state,queue,requires,labels,metadata,result,error,cancel_requested,created_at,finished_at"
WAITING = "blocked,scheduled,queued,retrying"
# The key under which an intermediate state has the time at which its task stored it, by the cluster's clock.
STORED_AT = "stored_at"
PENDING: Json = {"status": states.PENDING, "result": None}

# Celery draws ids of version 4. The task of a schedule has the id of its job, which has version 7.
_JOB_ID = re.compile(r"[0-9a-f]{8}-[0-9a-f]{4}-7[0-9a-f]{3}-[0-9a-f]{4}-[0-9a-f]{12}")


def _raised(status: str, module: str, name: str, message: str) -> Json:
    return {"status": status, "result": {"exc_module": module, "exc_type": name, "exc_message": [message]}}


def _revoked(reason: str) -> Json:
    return _raised(states.REVOKED, "celery.exceptions", "TaskRevokedError", reason)


REVOCATION: Json = {"celery": _revoked("revoked"), "revocation": True}


class State(NamedTuple):
    stored: Json
    time: str

    @property
    def rank(self) -> tuple[bool, bool, str]:
        """As in Celery's own backends, the most recently stored state wins, but a success is never replaced."""
        status = self.stored["status"]
        return status == states.SUCCESS, status != states.PENDING, self.time


def is_record(job: Json) -> bool:
    return bool(job["requires"].get("task") == RECORD_TASK)


def is_revocation(job: Json) -> bool:
    return is_record(job) and job["metadata"] == REVOCATION


def is_open(job: Json) -> bool:
    return job["state"] not in ENDED


def is_envelope(result: Any) -> bool:
    return isinstance(result, dict) and "celery" in result


def jobs_of(client: Client, task_id: str) -> list[Json]:
    jobs = list(filter(client.owns, list_jobs(client, f"{label_filter(ID_LABEL, task_id)}&{FIELDS}")))
    if _JOB_ID.fullmatch(task_id):
        try:
            jobs.append(client.job(task_id).info())
        except RequestRefused as refused:
            if refused.status != 404:
                raise
    return jobs


def state_of_task(client: Client, jobs: list[Json]) -> State:
    others = [job for job in jobs if not is_revocation(job)]
    # Only the read of a single job has its progress.
    read = [client.job(job["id"]).info() if _is_running(job) and "progress" not in job else job for job in others]
    state = max(map(state_of_job, read), key=lambda state: state.rank, default=State(PENDING, ""))

    revocation = next(filter(is_revocation, jobs), None)
    if revocation is None:
        return state

    # A revocation changes nothing for a task that has begun. A state that the sender stores afterwards, such as SENT,
    # doesn't mean that it has.
    evidence = [job for job in read if not is_record(job) or job["created_at"] <= revocation["created_at"]]
    has_begun = any(_is_running(job) or state_of_job(job).stored["status"] != states.PENDING for job in evidence)
    return state if has_begun or state.stored["status"] in states.READY_STATES else state_of_job(revocation)


def _is_running(job: Json) -> bool:
    return job["state"] == "running" and not is_record(job)


def state_of_job(job: Json) -> State:
    if is_record(job):
        return State(job["metadata"]["celery"], job["created_at"])

    stored = _stored_in(job)
    if stored["status"] in states.READY_STATES:
        return State(stored, job["finished_at"] or job["created_at"])
    # A job that has handed its task over can end after its successor, so its own end doesn't date the state.
    return State(stored, stored.get(STORED_AT) or job["created_at"])


def _stored_in(job: Json) -> Json:
    state = job["state"]
    result = job["result"]
    stored: Json | None = result["celery"] if is_envelope(result) else None
    error = job["error"]["message"] if job["error"] else state

    if state == "succeeded":
        return stored or {"status": states.SUCCESS, "result": result}
    if state == "failed":
        is_final = stored is not None and stored["status"] in states.READY_STATES
        return stored if stored and is_final else _raised(states.FAILURE, "relais_jobs.errors", "RelaisError", error)
    if state in ENDED:
        cancel = job["cancel_requested"] or {"code": None, "reason": ""}
        if "code" not in cancel:
            raise RelaisError("this library needs nodes that run Relais 0.10.0 or later; upgrade the cluster first")
        if cancel["code"] == "handed_over":
            return _raised(states.RETRY, "celery.exceptions", "Retry", cancel["reason"])
        return _revoked(cancel["reason"] or error)

    if state == "running" and (reported := _reported(job.get("progress"))):
        return reported
    # After a retry by hand, the job still has the result of its failure.
    return stored if stored and stored["status"] == states.RETRY else PENDING


def _reported(progress: str | None) -> Json | None:
    """The progress may also be free text that the task set with `current_job().progress`."""
    try:
        reported = json.loads(progress or "")
    except ValueError:
        return None
    return reported if isinstance(reported, dict) and "status" in reported else None
