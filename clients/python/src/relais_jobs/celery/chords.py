"""Delays Celery's `celery.chord_unlock` task until the chord's header has finished, so the task needs no retries.

This reads the header tasks' states instead of counting completions, so it also notices tasks that finished without a
worker, such as cancelled ones.
"""

from __future__ import annotations

from datetime import datetime, timezone
from typing import Any

from celery import states
from celery.exceptions import ChordError
from celery.result import result_from_tuple
from celery.utils.time import maybe_timedelta

from ..values import Json
from .client import Client, label_filter, list_jobs
from .delivery import Delivery
from .messages import GROUP_LABEL, ID_LABEL
from .task_states import FIELDS, WAITING, jobs_of, state_of_job

CHORD_TASK = "celery.chord_unlock"
# The records of `add_to_chord` have this before the id of their group.
ADDED_PREFIX = "chord:"
# A chord looks again after this part of its age, within these bounds in seconds.
PAUSE_SHARE = 0.05
PAUSE_MIN = 0.02
PAUSE_MAX = 5.0


class Chord:
    def __init__(self, celery: Any, client: Client, own: Delivery, request: Any) -> None:
        self.celery = celery
        self.client = client
        self.own = own
        self.request = request
        self.group_id, self.body = request.args[:2]

        now = datetime.now(timezone.utc)
        self.age = now - (own.message.eta or now)

    @property
    def pause(self) -> float:
        return max(PAUSE_MIN, min(self.age.total_seconds() * PAUSE_SHARE, PAUSE_MAX))

    def is_ready(self) -> bool:
        """Returns whether all header tasks have finished. Notifies Celery and raises ChordError if they never will."""
        of_group = label_filter(GROUP_LABEL, self.group_id)
        if self.client.transport.send("GET", f"jobs:count?{of_group}&state=running,{WAITING}")["total"]:
            return False
        self._read_successes(of_group)

        added = self._added_members()
        members = [*self.request.kwargs["result"], *added]
        if not all(result_from_tuple(member, self.celery).ready() for member in members):
            self._check_age()
            return False
        # A task may have added another one just before its end.
        if self._added_members() != added:
            return False

        self.request.kwargs["result"] = members
        return True

    def _read_successes(self, of_group: str) -> None:
        """Fetches the successful jobs a page at a time, instead of making one request per job."""
        jobs = list(list_jobs(self.client, f"{of_group}&state=succeeded&{FIELDS}"))
        for job in sorted(jobs, key=lambda job: job["finished_at"]):
            if state_of_job(job).stored["status"] == states.SUCCESS:
                self.own.successes[job["labels"][ID_LABEL]] = job

    def _added_members(self) -> list[Json]:
        records = jobs_of(self.client, f"{ADDED_PREFIX}{self.group_id}")
        return [record["metadata"]["member"] for record in reversed(records)]

    def _check_age(self) -> None:
        """Fails a stuck chord.

        Its sender may have died halfway through the header, or a task may have raised `Ignore`.
        """
        conf = self.celery.conf
        limit = maybe_timedelta(conf.get("result_chord_expires") or conf.result_expires)
        if not limit or self.age <= limit:
            return

        try:
            raise ChordError(f"after {limit}, some of the chord's header tasks still have neither a job nor a result")
        except ChordError as error:
            self.celery.backend.chord_error_from_stack(self.celery.signature(self.body), error)
            raise
