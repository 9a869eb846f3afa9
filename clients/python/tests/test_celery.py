"""An unchanged Celery application: tasks, results, retries, the canvas and routes."""

import math
import os
from datetime import datetime, timezone
from decimal import Decimal

import bakery
import pytest
from bakery import Burnt, add, app, burn, echo, note, notes, prove, stamp, total
from celery import chain, chord, group
from celery.exceptions import ChordError, TaskRevokedError
from celery.result import GroupResult
from celery_helpers import WAIT, jobs_of, noted
from conftest import until
from kombu.exceptions import OperationalError

from relais_jobs import JobFailed
from relais_jobs.celery.client import list_jobs

pytestmark = pytest.mark.usefixtures("celery_client", "workers")


@pytest.fixture(scope="module")
def workers(cluster):
    cluster.worker("--celery", "bakery:app", "--concurrency", "2", "--name", "oven", "-Q", "celery,ovens,Vans:North,default")
    yield
    cluster.stop_workers()


def test_a_task_is_a_job_with_its_name_arguments_output_and_result(celery_client):
    result = echo.delay({"rolls": 3})
    assert result.get(WAIT) == {"rolls": 3}

    (job,) = jobs_of(result)
    assert (job["name"], job["queue"], job["state"]) == ("bakery.echo", "celery", "succeeded")
    assert job["payload"]["args"] == [job["result"]] == [{"rolls": 3}]
    assert celery_client.job(job["id"]).output() == "echoing\n"
    assert app.AsyncResult(result.id).date_done.tzinfo
    assert noted("workers") == ["bakery"] and noted("processes", 2)


@pytest.mark.parametrize(
    "value",
    [
        {"celery": {"status": "FAILURE"}},
        [datetime(2027, 1, 3, tzinfo=timezone.utc), Decimal("1.10"), b"\xff", 10**40],
        [math.inf, "\udcff"],
        os.urandom(1 << 20).hex(),
    ],
    ids=["envelope", "types", "beyond JSON", "large"],
)
def test_values_arrive_as_they_were_sent(value):
    assert app.AsyncResult(echo.delay(value).id).get(WAIT) == value


def test_a_compressed_message_runs_and_pickle_is_refused():
    assert add.apply_async((1, 2), compression="gzip").get(WAIT) == 3
    with pytest.raises(Exception, match="add its serializer to accept_content"):
        add.apply_async((1, 2), serializer="pickle").get(WAIT)


def test_a_failure_keeps_its_class_and_reaches_both_kinds_of_error_callbacks(celery_client):
    result = burn.apply_async(link_error=[bakery.mourn.s(), bakery.read_failure.s()])
    with pytest.raises(Burnt) as raised:
        result.get(WAIT)

    assert raised.value.args == ("black", 230) and "in burn" in result.traceback
    assert noted(f"{result.id}.errback", 2) == ["Burnt", "FAILURE"]
    assert notes(f"{result.id}.hooks") == ["failure Burnt"]
    (job,) = jobs_of(result)
    assert (job["state"], len(job["attempts"])) == ("failed", 1)
    assert celery_client.job(job["id"]).output().count("in burn") == 1


def test_retries_are_failed_attempts_of_one_job():
    result = prove.delay(55)
    assert result.get(WAIT) == 55

    (job,) = jobs_of(result)
    assert [attempt["outcome"] for attempt in job["attempts"][-2:]] == ["failed", "succeeded"]
    assert notes(f"{result.id}.hooks") == [f"retry {number}" for number in range(55)]


def test_the_last_retry_fails_the_job_and_a_retry_by_hand_counts_anew(cluster, name):
    result = bakery.never.delay(name)
    with pytest.raises(Burnt):
        result.get(WAIT)
    assert len(notes(name)) == 3

    (job,) = jobs_of(result)
    cluster.relais("retry", job["id"])
    until("the second failure", lambda: jobs_of(result)[0]["state"] == "failed")
    assert len(notes(name)) == 6


def test_a_retry_with_changed_arguments_is_a_new_job_and_no_success():
    result = bakery.shrink.delay([1, 2])
    assert result.get(WAIT) == 2
    until("the ends", lambda: [job["state"] for job in jobs_of(result)] == ["cancelled", "cancelled", "succeeded"])


def test_a_task_waits_for_its_retry_and_can_be_revoked_there():
    result = prove.delay(1, countdown=3600)
    until("the retry", lambda: result.state == "RETRY")
    assert isinstance(result.result, Burnt)

    result.revoke()
    with pytest.raises(TaskRevokedError):
        result.get(WAIT)


def test_ignore_and_reject(name):
    result = bakery.give_up.delay()
    with pytest.raises(Burnt, match="on purpose"):
        result.get(WAIT)
    assert jobs_of(result)[0]["state"] == "failed"
    assert bakery.put_back.delay(name).get(WAIT) == 2


@pytest.mark.parametrize("text", ["half", os.urandom(2000).hex()], ids=["short", "long"])
def test_progress_can_be_read_while_the_task_runs(name, text):
    result = bakery.report.delay(name, text)
    until("the progress", lambda: result.state == "BAKING")
    assert result.info == {"text": text}

    note(f"{name}.go")
    assert result.get(WAIT) is None
    assert len(jobs_of(result)) <= 2


def test_the_canvas():
    assert chain(add.s(1, 2), group(add.s(1), add.s(2)), total.s(), add.s(1))().get(WAIT) == 10
    assert chord([bakery.quiet.s(1), bakery.delegate.s([1, 2]), add.s(1, 1) | add.s(1)], echo.s())().get(WAIT) == [
        1,
        103,
        3,
    ]
    assert add.chunks([(1, 1), (2, 2), (3, 3)], 2)().get(WAIT) == [[2, 4], [6]]


def test_a_header_comes_from_a_generator_and_grows_by_its_own_tasks():
    header = (bakery.recruit.s(number) for number in [1, 2])
    first, second, *added = chord(header, echo.s())().get(WAIT)
    assert (first, second, sorted(added)) == (1, 2, [10, 20])


def test_a_failure_ends_its_chain_and_its_chord(celery_client, name):
    last = chain(burn.s(), stamp.si(name))()
    with pytest.raises(Burnt):
        app.AsyncResult(last.id).get(WAIT)

    body = chord([add.s(1, 1), burn.s()], stamp.si(name).on_error(bakery.mourn.s()))()
    with pytest.raises(ChordError, match="Burnt"):
        app.AsyncResult(body.id).get(WAIT)
    assert noted(f"{body.id}.errback") == ["ChordError"]
    until("the failed chord", lambda: list(list_jobs(celery_client, "name_is=celery.chord_unlock&state=failed")))
    assert not notes(name)


def test_a_job_that_a_person_cancels_ends_its_chord(celery_client):
    body = chord([add.s(1, 1).set(countdown=3600), add.s(2, 2)], total.s())()
    celery_client.job(jobs_of(body.parent.results[0])[0]["id"]).cancel()
    with pytest.raises(ChordError, match="TaskRevokedError"):
        app.AsyncResult(body.id).get(WAIT)


def test_a_group_is_saved_and_a_result_forgotten():
    saved = group(add.s(number, 1) for number in range(3))()
    saved.save()
    assert GroupResult.restore(saved.id, app=app).get(WAIT) == [1, 2, 3]

    saved.delete()
    saved.results[0].forget()
    assert GroupResult.restore(saved.id, app=app) is None
    assert app.AsyncResult(saved.results[0].id).state == "PENDING"


def test_revoke_spares_a_running_task_but_not_its_retry(name):
    finishing, retrying = bakery.bake.delay(name), bakery.bake.delay(name, retry=True)
    noted(name, 2)
    app.control.revoke([finishing.id, retrying.id])
    assert finishing.state == "PENDING"

    note(f"{name}.go")
    assert finishing.get(WAIT) == 1
    with pytest.raises(TaskRevokedError):
        retrying.get(WAIT)
    assert len(notes(name)) == 2


def test_terminate_stops_a_running_task(name):
    result = bakery.bake.delay(name)
    noted(name)
    result.revoke(terminate=True)
    with pytest.raises(TaskRevokedError):
        result.get(WAIT)


def test_a_later_task_of_a_chain_is_revoked_before_it_is_sent(name):
    last = chain(bakery.bake.s(name), stamp.si(f"{name}.later"))()
    last.revoke()
    note(f"{name}.go")

    assert last.parent.get(WAIT) == 1
    assert last.state == "REVOKED"
    assert [job["name"] for job in jobs_of(last)] == ["celery.record"]


def test_an_expired_task_does_not_run(name):
    result = stamp.apply_async((name,), countdown=0.3, expires=0.1)
    with pytest.raises(TaskRevokedError, match="expired"):
        result.get(WAIT)
    assert not notes(name)


def test_one_id_can_serve_two_tasks(name):
    for _ in range(2):
        stamp.apply_async((name,), task_id=name)
    noted(name, 2)


def test_routes_and_priorities():
    routed = bakery.deliver.apply_async(priority=9)
    by_key = add.apply_async((1, 1), exchange="shop", routing_key="oven.left.top", exchange_type="topic")
    assert (routed.get(WAIT), by_key.get(WAIT)) == ("delivered", 2)

    assert jobs_of(routed)[0]["queue"].startswith("vans-north-") and jobs_of(routed)[0]["priority"] == 95
    assert jobs_of(by_key)[0]["queue"] == "ovens"
    with pytest.raises(LookupError, match="no queue is bound"):
        add.apply_async((1, 1), exchange="shop", routing_key="till", exchange_type="topic")

    with app.connection_for_write("redis://127.0.0.1:1") as written_for_redis:
        low = add.apply_async((1, 1), priority=9, connection=written_for_redis)
    assert jobs_of(low)[0]["priority"] == 5


def test_a_rate_limit_spaces_the_starts_of_its_task(name):
    results = group(bakery.knead.s(name) for _ in range(5))()
    results.get(WAIT)
    starts = sorted(jobs_of(result)[0]["started_at"] for result in results.results)
    first, last = (datetime.fromisoformat(time.replace("Z", "+00:00")) for time in (starts[0], starts[-1]))
    assert (last - first).total_seconds() >= 0.7


def test_other_clients_call_a_task_by_its_name(celery_client):
    assert celery_client.call("bakery.add", [1, 2]).result(WAIT) == 3
    assert celery_client.call("bakery.prove", [1], retries=1).result(WAIT) == 1
    with pytest.raises(JobFailed, match="max_attempts"):
        celery_client.call("bakery.prove", [1]).result(WAIT)


def test_remote_control_answers_a_ping_and_refuses_the_rest():
    until("the worker", lambda: app.control.inspect().ping() == {"oven": {"ok": "pong"}})
    with pytest.raises(NotImplementedError, match="doesn't support the remote control command"):
        app.control.rate_limit("bakery.add", "1/s")


def test_an_unreachable_cluster_is_an_operational_error():
    options = {"addr": "127.0.0.1:1", "retry_for": 0}
    with app.connection_for_write(transport_options=options) as nowhere, pytest.raises(OperationalError):
        add.apply_async((1, 1), connection=nowhere)
