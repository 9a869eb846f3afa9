"""The Celery result backend.

Updates to a running task's state are included in the attempt's reports, so they need no extra requests.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable
from typing import Any

from celery import states
from celery.backends.base import BaseBackend
from celery.exceptions import ImproperlyConfigured
from celery.exceptions import TimeoutError as CeleryTimeout
from celery.result import result_from_tuple

from ..current import PROGRESS_BYTES_MAX
from ..errors import RequestRefused
from ..values import Json, duration, encode
from . import delivery, publishing, records, routing
from .chords import ADDED_PREFIX, PAUSE_MIN
from .client import client_of
from .delivery import Delivery
from .messages import ID_LABEL, JSON_TYPE
from .task_states import (
    STORED_AT,
    State,
    is_envelope,
    is_open,
    is_record,
    is_revocation,
    jobs_of,
    state_of_job,
    state_of_task,
)

# A result and the metadata of a record both have 64 KiB.
STORED_BYTES_MAX = 60 << 10
# A saved group can have the same id as a task.
GROUP_PREFIX = "group:"
# The first pause while a task has no job yet, in seconds.
FIRST_PAUSE = 0.02
# The metadata of a success has these keys, unless `result_extended` is set.
USUAL_KEYS = frozenset({"status", "result", "traceback", "children", "date_done", "group_id", "parent_id"})


class Backend(BaseBackend):
    reads_jobs = True
    # The cluster's retention deletes the results, so beat needs no `celery.backend_cleanup`.
    supports_autoexpire = True

    def __init__(self, app: Any, **options: Any) -> None:
        super().__init__(app, **options)
        self.client = client_of(app)

        scheme = str(app.conf.broker_write_url).partition("://")[0]
        if "+" in scheme and "relais_jobs" in str(app.conf.broker_transport):
            raise ImproperlyConfigured(
                f"a broker_url that starts with {scheme} overrides broker_transport, so tasks would go to the old "
                "broker; set broker_url = None"
            )

    def as_uri(self, include_password: bool = False) -> str:
        return "relais://"

    def _store_result(
        self, task_id: str, result: Any, state: str, traceback: str | None = None, request: Any = None, **_: Any
    ) -> Any:
        meta = self._get_result_meta(result=result, state=state, traceback=traceback, request=request)
        own = delivery.of_task(str(task_id))
        if own is None:
            self._store_record(str(task_id), self._to_stored(meta))
            return result

        stored = self._to_stored(meta)
        if state not in states.READY_STATES:
            stored[STORED_AT] = own.cluster_time()
        own.status = state
        own.result = stored["result"] if _is_plain_value(stored, own) else {"celery": stored}
        if state not in states.READY_STATES and state != states.RETRY:
            self._report_progress(own, stored)
        return result

    def _to_stored(self, meta: Json) -> Json:
        data = self.encode({name: value for name, value in meta.items() if value or name == "result"})
        if self.content_type == JSON_TYPE and len(data) < STORED_BYTES_MAX:
            try:
                return dict(records.parse_json(data))
            except ValueError:
                pass
        return {"status": meta["status"], **records.pack(self.client, self._queue(), data, STORED_BYTES_MAX)}

    def _queue(self) -> str:
        own = delivery.current
        return own.job.queue if own else routing.plain_name(self.app.conf.task_default_queue)

    def _store_record(self, task_id: str, stored: Json) -> str:
        fields = {"labels": {ID_LABEL: task_id}, "metadata": {"celery": stored}}
        return records.store(self.client, self._queue(), fields)

    def _report_progress(self, own: Delivery, stored: Json) -> None:
        earlier = own.progress_record
        own.progress_record = None

        text = encode(stored)
        if len(text) <= PROGRESS_BYTES_MAX:
            own.job.progress(text.decode())
        else:
            own.progress_record = self._store_record(own.message.id, stored), stored
        if earlier:
            records.discard(self.client, *earlier)

    def _get_task_meta_for(self, task_id: str) -> Json:
        return self._to_meta(str(task_id), self._state_of(str(task_id)))

    def _state_of(self, task_id: str) -> State:
        own = delivery.current
        if own and own.message.id == task_id and own.status:
            stored = own.result["celery"] if is_envelope(own.result) else {"status": own.status, "result": own.result}
            state = State(stored, stored.get(STORED_AT) or own.cluster_time())
            if own.status in states.READY_STATES:
                return state
            # Another process may have stored a state since, for example to abort this task.
            records_of_others = [
                job for job in jobs_of(self.client, task_id) if is_record(job) and not is_revocation(job)
            ]
            return max([state, *map(state_of_job, records_of_others)], key=lambda state: state.rank)
        if own and task_id in own.successes:
            return state_of_job(own.successes[task_id])
        return state_of_task(self.client, jobs_of(self.client, task_id))

    def _to_meta(self, task_id: str, state: State) -> Json:
        meta: Json = {"task_id": task_id, "traceback": None, "children": [], "date_done": None}
        if state.stored["status"] in states.READY_STATES:
            meta["date_done"] = state.time.replace("Z", "+00:00")
        stored = {name: value for name, value in state.stored.items() if name != STORED_AT}
        return dict(self.meta_from_decoded(meta | self._decode_stored(stored)))

    def _decode_stored(self, stored: Json) -> Json:
        if records.is_packed(stored):
            return dict(self.decode(records.unpack(self.client, stored)))
        # Relais itself writes plain JSON, such as the state of a cancelled job.
        return dict(self.decode(encode(stored))) if self.content_type == JSON_TYPE else stored

    def wait_for_pending(
        self,
        result: Any,
        timeout: float | None = None,
        interval: float = 0.5,
        no_ack: bool = True,
        on_message: Callable[[Json], object] | None = None,
        on_interval: Callable[[], object] | None = None,
        callback: Any = None,
        propagate: bool = True,
    ) -> Any:
        result._maybe_set_cache(self.wait_for(result.id, timeout, interval, no_ack, on_interval, on_message))
        return result.maybe_throw(propagate=propagate, callback=callback)

    def wait_for(
        self,
        task_id: str,
        timeout: float | None = None,
        interval: float = 0.5,
        no_ack: bool = True,
        on_interval: Callable[[], object] | None = None,
        on_message: Callable[[Json], object] | None = None,
    ) -> Json:
        """Polls until the task's job exists, then waits for that job with long polling."""
        self._ensure_not_eager()
        task_id = str(task_id)
        deadline = math.inf if timeout is None else time.monotonic() + timeout
        awaited = publishing.recent_jobs.get((self.client.namespace, task_id))
        pause = 0.0
        told = None

        while True:
            time_left = max(0.0, deadline - time.monotonic())
            state = self._await_success(awaited, min(interval or FIRST_PAUSE, time_left)) if awaited else None
            if not awaited:
                time.sleep(min(pause, time_left))
                pause = min(interval or FIRST_PAUSE, max(FIRST_PAUSE, pause * 1.5))
            if state is None:
                state, awaited = self._look(task_id)

            if on_message and state.stored != told and state.stored["status"] != states.PENDING:
                told = state.stored
                on_message(self._to_meta(task_id, state))
            if state.stored["status"] in states.READY_STATES:
                return self._to_meta(task_id, state)

            if on_interval:
                on_interval()
            if time.monotonic() >= deadline:
                raise CeleryTimeout("The operation timed out.")

    def _await_success(self, job_id: str, seconds: float) -> State | None:
        try:
            job = self.client.transport.send("GET", f"jobs/{job_id}?wait={duration(seconds)}", wait=seconds)
        except RequestRefused as refused:
            if refused.status != 404:
                raise
            return None

        state = state_of_job(job)
        return state if state.stored["status"] == states.SUCCESS else None

    def _look(self, task_id: str) -> tuple[State, str | None]:
        """Returns the task's state and the id of one of its unfinished jobs, if any."""
        own = delivery.current
        if own and task_id in own.successes:
            return self._state_of(task_id), None

        jobs = jobs_of(self.client, task_id)
        open_jobs = [job["id"] for job in jobs if is_open(job) and not is_record(job)]
        return state_of_task(self.client, jobs), next(iter(open_jobs), None)

    def _forget(self, task_id: str) -> None:
        publishing.recent_jobs.pop((self.client.namespace, str(task_id)), None)
        for job in jobs_of(self.client, str(task_id)):
            if is_record(job) or not is_open(job):
                for id in (*state_of_job(job).stored.get("parts", ()), job["id"]):
                    records.delete(self.client, id)

    def mark_as_failure(self, task_id: str, *args: Any, **kwargs: Any) -> Any:
        if own := delivery.of_task(str(task_id)):
            own.has_failed = True
        return super().mark_as_failure(task_id, *args, **kwargs)

    def apply_chord(self, header_result_args: Any, body: Any, **options: Any) -> None:
        super().apply_chord(header_result_args, body, **options | {"countdown": PAUSE_MIN})

    def add_to_chord(self, chord_id: str, result: Any) -> None:
        fields = {"labels": {ID_LABEL: f"{ADDED_PREFIX}{chord_id}"}, "metadata": {"member": result.as_tuple()}}
        records.store(self.client, self._queue(), fields)

    def chord_error_from_stack(self, callback: Any, exc: BaseException | None = None) -> Any:
        if delivery.current:
            delivery.current.chord_error = exc
        return super().chord_error_from_stack(callback, exc)

    def on_chord_part_return(self, request: Any, state: str, result: Any, **_: Any) -> None:
        """Stores the result even if the task sets `ignore_result`, because the chord needs it."""
        own = delivery.of_task(str(request.id))
        status = own.status if own else request.id and self.get_state(request.id)
        if request.id and status != state:
            self.store_result(request.id, result, state, request=request)

    def _save_group(self, group_id: str, result: Any) -> Any:
        stored = self._to_stored({"status": states.SUCCESS, "result": result.as_tuple()})
        self._store_record(f"{GROUP_PREFIX}{group_id}", stored)
        return result

    def _restore_group(self, group_id: str) -> Json | None:
        state = self._state_of(f"{GROUP_PREFIX}{group_id}")
        if state.stored["status"] != states.SUCCESS:
            return None
        return {"result": result_from_tuple(self._decode_stored(state.stored)["result"], self.app)}

    def _delete_group(self, group_id: str) -> None:
        self._forget(f"{GROUP_PREFIX}{group_id}")


def _is_plain_value(stored: Json, own: Delivery) -> bool:
    """Returns whether the task's result can be stored unwrapped. Users and workflows expect plain values."""
    if stored["status"] != states.SUCCESS or records.is_packed(stored) or is_envelope(stored["result"]):
        return False
    return not own.is_from_celery or (stored.keys() <= USUAL_KEYS and "children" not in stored)
