"""Celery tasks whose process, worker or dispatcher dies."""

import contextlib
import functools
import subprocess

import bakery
import pytest
from bakery import add, app, note, notes, total
from celery import chain, chord
from celery.exceptions import ChordError, TimeLimitExceeded, WorkerLostError
from celery_helpers import WAIT, jobs_of, noted

NODES = 3
pytestmark = pytest.mark.usefixtures("celery_client")


@pytest.fixture
def oven(worker):
    return functools.partial(worker, "--celery", "bakery:app", "--concurrency", "2", "--lease", "5")


@pytest.mark.parametrize("flag", ["--preload", "--no-preload"])
def test_a_task_whose_process_dies_fails_and_never_begins_again(oven, name, flag):
    oven(flag)
    result = bakery.crash.apply_async((name,), link_error=bakery.mourn.s())
    with pytest.raises(WorkerLostError, match="signal 9"):
        result.get(WAIT)

    assert notes(f"{result.id}.errback") == ["WorkerLostError"]
    assert len(notes(name)) == 1
    assert jobs_of(result)[0]["state"] == "failed"


def test_reject_on_worker_lost_repeats_a_task_but_not_for_ever(oven, name):
    oven()
    assert bakery.crash_often.delay(name, 2).get(WAIT) == 3
    with pytest.raises(WorkerLostError):
        bakery.crash_often.delay(f"{name}.always", 1000).get(WAIT)
    assert len(notes(f"{name}.always")) == 4


def test_both_time_limits(oven, name):
    oven()
    assert bakery.nap.delay().get(WAIT) == "woken"

    result = bakery.bake.apply_async((name,), time_limit=1, link_error=bakery.mourn.s())
    with pytest.raises(TimeLimitExceeded):
        result.get(WAIT)
    assert notes(f"{result.id}.errback") == ["TimeLimitExceeded"]
    assert len(notes(name)) == 1


@pytest.mark.parametrize("stop", ["kill", "second SIGTERM"])
def test_a_lost_worker_reaches_error_callbacks_and_chords(oven, name, stop):
    first = oven("--grace", "0")
    early = bakery.bake.s(name).on_error(bakery.mourn.s())
    body = chord([early, add.s(1, 1)], total.s().on_error(bakery.mourn.s()))()
    late = bakery.bake_late.delay(f"{name}.late")
    noted(name)
    noted(f"{name}.late")

    if stop == "kill":
        first.kill()
    while first.poll() is None:
        first.terminate()
        with contextlib.suppress(subprocess.TimeoutExpired):
            first.wait(0.2)
    oven()

    with pytest.raises(ChordError, match="WorkerLostError"):
        app.AsyncResult(body.id).get(WAIT)
    assert notes(f"{body.parent.results[0].id}.errback") == ["WorkerLostError"]
    assert len(notes(name)) == 1

    noted(f"{name}.late", 2)
    note(f"{name}.late.go")
    assert late.get(WAIT) is True


def test_a_canvas_goes_through_the_death_of_the_dispatcher(cluster, oven, name):
    dispatcher = cluster.await_whole()
    # The worker is told of no other node, and each of its tasks gets a new process.
    oven("--lease", "60", "--max-tasks", "1", RELAIS_ADDR=f"{cluster.hosts[dispatcher]}:7790")
    header = [bakery.bake.s(name), *(bakery.stamp.s(f"{name}.stamps", number) for number in range(20))]
    result = chain(chord(header, total.s()), add.s(1000))()
    noted(name)

    cluster.kill(dispatcher)
    note(f"{name}.go")
    assert result.get(WAIT) == 1191
    assert len(notes(name)) == 1 and len(notes(f"{name}.stamps")) == 20
    cluster.start(dispatcher)


def test_a_fully_busy_worker_passes_its_health_check_after_a_failover(cluster, oven, name):
    dispatcher = cluster.await_whole()
    oven("--lease", "60", "-c", "1", "-n", "busy@bakery", RELAIS_ADDR=",".join(cluster.addresses))
    result = bakery.bake.delay(name)
    noted(name)

    cluster.kill(dispatcher)
    cluster.start(dispatcher)
    cluster.await_whole()
    assert app.control.inspect(["busy@bakery"]).ping() == {"busy@bakery": {"ok": "pong"}}
    note(f"{name}.go")
    result.get(WAIT)
