"""Middleware and Sentry know which attempt of a job is its last."""

import pytest
from conftest import until
from shop import app

from relais_jobs import CurrentJob, JobFailed
from relais_jobs.errors import Cancelled
from relais_jobs.execution import order_of


@pytest.fixture(scope="module", autouse=True)
def one_worker(cluster):
    cluster.worker("stubborn:app", "--concurrency", "1")


def failed(name, *args, retries=0, **options):
    job = app.call(f"stubborn.{name}", args, retries=retries, retry_delay=0, **options)
    with pytest.raises(JobFailed):
        job.result(90)
    return job


def reports(cluster, job):
    def lines_about(job):
        file = cluster.folder / "sentry"
        return [line for line in file.read_text().splitlines() if job.id in line] if file.exists() else []

    # The worker's main process reports this crash after all that it has to say about the job.
    later = failed("fail", "crash")
    until("the report of the crash", lambda: lines_about(later))
    return len(lines_about(job))


@pytest.mark.parametrize(
    ("options", "attempts"),
    [
        ({"retries": 55}, 56),
        ({"retries": 3, "fields": {"retry": {"non_retryable": ["worker:KeyError"]}}}, 1),
        ({"retries": 3, "fields": {"retry": {"non_retryable": ["worker"]}}}, 1),
        ({"retries": 1, "fields": {"retry": {"non_retryable": ["worker:OSError", "timeout"]}}}, 2),
    ],
)
def test_only_the_last_error_is_reported(cluster, options, attempts):
    job = failed("fail", **options)
    assert (cluster.folder / job.id).read_text().split() == ["True"] * (attempts - 1) + ["False"]
    assert reports(cluster, job) == 1


@pytest.mark.parametrize("call", [("fail", "crash"), ("fail", "hang"), ("hang",)])
def test_only_the_last_crash_or_timeout_is_reported(cluster, call):
    assert reports(cluster, failed(*call, retries=1, timeout=2)) == 1


def test_an_error_during_a_timeout_is_no_second_report(cluster):
    assert reports(cluster, failed("fail", "hang, then raise", timeout=2)) == 1


@pytest.mark.parametrize(
    ("lease", "will_retry"),
    [
        ({"retry": {"max_attempts": 3}}, True),
        ({"retry": {"max_attempts": 3}, "failures": 1}, True),
        ({"retry": {"max_attempts": 3}, "failures": 2}, False),
        ({"retry": {"max_attempts": 3, "non_retryable": ["timeout"]}}, False),
        ({"retry": {"max_attempts": 3, "non_retryable": ["worker"]}}, True),
    ],
)
def test_a_timeout_is_retried_as_its_lease_says(lease, will_retry):
    job = {"id": "a", "payload": {}, "requires": {"task": "a"}, "attempt": 1, "fence": 1, "checkpoint": None}
    order = order_of(job | lease) | {"timeout_at": 0}
    current = CurrentJob(order, print, is_cancelled=lambda: True)
    assert current.will_retry(Cancelled()) is will_retry
