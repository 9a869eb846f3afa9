"""Runs tasks without a cluster, for use in an application's tests."""

from __future__ import annotations

import asyncio
import contextlib
import io
import json
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from urllib.parse import parse_qs

from . import execution, pauses
from .app import Relais
from .current import CurrentJob
from .errors import RelaisError, RequestRefused
from .tasks import CoroutineTask
from .values import Json, encode

# A task that postpones itself more often than this fails the test.
ATTEMPTS_MAX = 1000


@contextlib.contextmanager
def local(app: Relais, secrets: dict[str, str] | None = None) -> Iterator[list[Json]]:
    """Runs each of the app's tasks as soon as it is submitted. Retries apply, but delays and time limits don't.

    Yields the list of submitted jobs. Jobs that aren't tasks stay queued. `secrets` stands in for the cluster's
    secrets.
    """
    before = vars(app).get("transport")
    app.transport = cluster = _LocalCluster(app, secrets or {})
    try:
        yield cluster.jobs
    finally:
        del app.transport
        if before is not None:
            app.transport = before


class _LocalCluster:
    def __init__(self, app: Relais, secrets: dict[str, str]) -> None:
        self.app, self.secrets = app, secrets
        self.jobs: list[Json] = []
        self.answers: dict[str, Json] = {}

    def send(
        self, method: str, path: str, body: bytes | None = None, *, key: str | None = None, wait: float = 0
    ) -> Any:
        route, _, query = path.partition("?")
        match method, route.split("/"):
            case "POST", ["jobs"]:
                return self.submit(json.loads(body or b""))
            case "POST", ["jobs:batch"]:
                return {"results": self.submit_chain(json.loads(body or b""))}
            case "POST", ["workflows", name]:
                return self.submit(
                    {"workflow": name.removesuffix(":run"), "idempotency_key": key} | json.loads(body or b"")
                )
            case "GET", ["jobs"]:
                return {"jobs": self.members(parse_qs(query)["group"][0]), "next_cursor": None}
            case "GET", ["groups", id]:
                states = [job["state"] for job in self.members(id)]
                return {"state": "failed" if "failed" in states else "succeeded", "total": len(states), "reason": None}
            case "GET", ["jobs" | "runs", id]:
                job = self.find(id)
                if wait > 0 and job["state"] == "queued":
                    raise RelaisError(f"job {id} is not one of this app's tasks, so it can't finish without a cluster")
                return job
            case "GET", ["jobs", id, "logs"]:
                return "".join(attempt["output_tail"] for attempt in self.find(id)["attempts"][-1:])
            case "POST", ["jobs" | "runs", action]:
                job = self.find(action.removesuffix(":cancel"))
                job["state"] = "cancelled" if job["state"] == "queued" else job["state"]
                return job
        raise RelaisError(f"{method} /v1/{path} requires a cluster")

    def find(self, id: str) -> Json:
        for job in self.jobs:
            if job["id"] == id:
                return job
        raise RequestRefused(404, {"detail": f"there is no job `{id}`"})

    def members(self, group: str) -> list[Json]:
        return [job for job in self.jobs if job["group"] == group]

    def submit(self, spec: Json) -> Json:
        if spec["idempotency_key"] not in self.answers:
            answer = self.answers[spec["idempotency_key"]] = {"id": str(uuid.uuid4())}
            for index, item in enumerate(spec.get("array", {}).get("inputs", [])):
                self.add(
                    spec | {"id": str(uuid.uuid4()), "group": answer["id"], "array": {"index": index, "input": item}}
                )
            if "array" not in spec:
                self.add(spec | answer | {"group": None})
        return self.answers[spec["idempotency_key"]]

    def submit_chain(self, specs: list[Json]) -> list[Json]:
        answers: dict[str, Json] = {}
        for spec in specs:
            parents = [answers[parent["ref"]] if "ref" in parent else parent for parent in spec.get("depends_on", [])]
            answers[spec["ref"]] = self.submit(spec | {"depends_on": parents})
        return list(answers.values())

    def follows_failure(self, job: Json) -> bool:
        parents = {parent["id"] for parent in job["depends_on"]}
        return any(other["state"] != "succeeded" for other in self.jobs if {other["id"], other["group"]} & parents)

    def add(self, job: Json) -> None:
        job.update(state="queued", attempts=[], result=None, error=None, checkpoint=None, progress=None)
        self.jobs.append(job)
        if "ref" in job and self.follows_failure(job):
            job["state"] = "cancelled"

        while job["state"] == "queued" and job.get("requires", {}).get("task") in self.app.tasks:
            if len(job["attempts"]) == ATTEMPTS_MAX:
                raise RelaisError(f"{job['name']} still hasn't finished after {ATTEMPTS_MAX} attempts")
            order = json.loads(encode(self.next_order(job)))
            end = self.attempt(job, order)
            action, body, _ = end
            if action == "complete":
                job.update(state="succeeded", result=json.loads(encode(body["result"])))
            elif action == "fail" and execution.fails_for_good(order, end):
                job.update(
                    state="failed", error={"type": "worker", "message": "{type}: {message}".format(**body["error"])}
                )
                self.handle_failure(job)

    def handle_failure(self, job: Json) -> None:
        if (handler := job.get("on_complete") or {}).get("only_on_failure") and not job["group"]:
            ended = {"id": job["id"], "state": "failed", "error": job["error"]["message"]}
            self.add(handler | {"id": str(uuid.uuid4()), "group": None, "completes": ended})

    def next_order(self, job: Json) -> Json:
        job["attempt"] = job["fence"] = len(job["attempts"]) + 1
        # No delay applies here.
        metadata = {key: value for key, value in (job.get("metadata") or {}).items() if key != pauses.METADATA_KEY}
        failures = sum(attempt["outcome"] == "failed" for attempt in job["attempts"])
        return execution.order_of(job | {"metadata": metadata, "failures": failures})

    def attempt(self, job: Json, order: Json) -> execution.End:
        output = io.StringIO()
        order["secrets"] = {name: self.secrets[stored] for name, stored in order["secrets"].items()}
        task, current = self.app.tasks[order["task"]], CurrentJob(order, job.__setitem__, lambda: False)
        with contextlib.redirect_stdout(output), contextlib.redirect_stderr(output):
            if isinstance(task, CoroutineTask):
                # The thread of the test may have a loop already.
                with ThreadPoolExecutor(1) as thread:
                    end = thread.submit(asyncio.run, execution.call_coroutine(self.app, order, current)).result()
            else:
                end = execution.call(self.app, order, current)
        outcome = "failed" if end.action == "fail" else None
        job["attempts"].append({"output_tail": output.getvalue() + end.note, "outcome": outcome, "worker": None})
        return end
