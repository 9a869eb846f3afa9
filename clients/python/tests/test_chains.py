"""Chains, named retries and declared schedules on a real node."""

from datetime import date, datetime, timedelta
from decimal import Decimal

import pytest
from billing import app, charge, impatient, listed, price, table

from relais_jobs import JobFailed, Relais, RelaisError, RequestRefused, Schedule, chain, chord, pauses, schedules
from relais_jobs.testing import local
from relais_jobs.values import seconds

ONE = Decimal(1)


@pytest.fixture(scope="module", autouse=True)
def one_worker(cluster):
    app.transport = Relais(cluster.addresses[0], retry_for=60).transport
    cluster.worker("billing:app", "--concurrency", "2", "--queue=default", "--queue=late", "--queue=held")


@pytest.fixture(params=["cluster", "local"])
def anywhere(request):
    if request.param == "cluster":
        yield
    else:
        with local(app):
            yield


def test_results_pass_through_chains_and_chords_in_their_order(anywhere):
    longer = chain(price.bind(ONE), price.bind(ONE), price.bind(extra=ONE))
    branches = [longer, price.bind(), price.bind(Decimal(7)).without_input()]
    assert chain(price.bind(Decimal("0.5")), branches, listed.bind()).submit().result(60) == "3.5 0.5 7.0"
    assert chord(price.map([Decimal(3), ONE]), listed.bind()).submit().result(60) == "3.0 1.0"
    assert chain(price.submit(ONE), price.bind(ONE)).submit().result(60) == Decimal(2)
    assert chord([], listed.bind()).submit().result(60) == ""


def time_of(text):
    return datetime.fromisoformat(text.replace("Z", "+00:00"))


@pytest.mark.parametrize("kind", ["job", "map"])
def test_a_delay_counts_from_the_end_of_the_part_before(kind):
    slow = price.options(delay=2)
    if kind == "job":
        first, later = slow.submit(ONE), price.options(delay="1.5 seconds", at_most_once=True)
    else:
        first, later = slow.map([ONE]), listed.options(delay=1.5)
    submitted = chain(first, later.bind()).submit()
    submitted.result(60)

    pause = time_of(submitted.info()["attempts"][-1]["started_at"]) - time_of(first.info()["finished_at"])
    assert pause >= timedelta(seconds=1.5)


def test_a_delay_that_has_passed_without_a_worker_does_not_begin_again(cluster):
    cluster.relais("queues", "set", "late", "weight=1")
    cluster.relais("queues", "pause", "late")
    first = price.map([ONE])
    submitted = chain(first, listed.options(queue="late", delay=0.2).bind()).submit()
    first.result(60)
    price.options(delay=0.3).submit(ONE).result(60)

    cluster.relais("queues", "resume", "late")
    submitted.result(60)
    assert submitted.info()["attempt"] == 1


def test_a_worker_that_may_not_read_counts_the_delay_from_the_first_attempt():
    class Forbidding:
        def send(self, *_):
            raise RequestRefused(403, {})

    def pause_after(*starts):
        attempts = [{"number": 1 + index, "started_at": f"2030-01-01T00:{start}Z"} for index, start in enumerate(starts)]
        return pauses.of_lease({"metadata": {"chain_delay": 60}, "depends_on": [{"id": "a"}], "attempts": attempts})

    assert pauses.time_left(Forbidding(), "b", pause_after()) == 60
    assert pauses.time_left(Forbidding(), "b", pause_after("00:00", "00:15")) == 45
    assert pause_after("00:00", "01:00") is None


def test_no_delay_applies_without_a_cluster():
    with local(app):
        assert chain(price.bind(ONE), price.options(delay="1h").bind()).submit().result() == ONE


def test_a_delay_has_the_forms_that_the_cluster_reads():
    assert {seconds(text) for text in ("5400", "1h30m", "1 Hour 30 mins", "PT1.5H", "P0DT90M")} == {5400}
    for wrong in ("", "P", "1M", "P1M", "1h 30", "soon"):
        with pytest.raises(ValueError, match="not a valid duration"):
            seconds(wrong)


def test_a_masked_result_is_not_passed_on(cluster):
    cluster.relais("secrets", "set", "database", input="warehouse")
    assert chain(table.bind("orders"), table.bind()).submit().result(60) == "orders"
    with pytest.raises(JobFailed, match="a secret, which was masked"):
        chain(table.bind("warehouse_orders"), table.bind()).submit().result(60)


def test_a_failure_stops_its_chain_and_is_its_result(anywhere):
    submitted = chain(price.bind(-ONE), [], listed.bind()).submit()
    with pytest.raises(JobFailed, match="a negative price"):
        submitted.result(60)
    assert submitted.info()["attempts"] == []


def test_a_wrong_chain_stores_nothing():
    first = price.options(queue="unused").bind(ONE)
    with pytest.raises(TypeError, match="too many"):
        chain(first, price.bind(ONE, ONE)).submit()
    with pytest.raises(RequestRefused, match="timeout"):
        chain(first, price.options(timeout="soon").bind()).submit()
    assert app.transport.send("GET", "jobs:count?queue=unused")["total"] == 0


def test_a_chord_does_not_go_on_without_a_deleted_result(cluster):
    cluster.relais("queues", "set", "held", "weight=1")
    cluster.relais("queues", "pause", "held")
    submitted = chord([price.bind(ONE), price.bind(ONE)], listed.options(queue="held").bind()).submit()
    assert [job.result(60) for job in submitted.jobs[:2]] == [ONE, ONE]
    cluster.relais("delete", submitted.jobs[0].id)
    cluster.relais("queues", "resume", "held")

    for _ in range(2):
        with pytest.raises(JobFailed, match="was deleted"):
            submitted.result(60)
        cluster.relais("retry", submitted.id)


def test_a_key_finds_its_work_although_middleware_adds_new_metadata():
    steps = chain(price.bind(ONE), price.bind(), price.bind())
    for submit in (
        lambda: price.options(key="one").submit(ONE),
        lambda: price.options(key="many").map([ONE]),
        lambda: steps.submit(key="chain"),
    ):
        assert submit().id == submit().id
    with pytest.raises(RequestRefused, match="different body"):
        price.options(key="one").submit(Decimal(2))


def test_only_named_exceptions_are_retried_and_only_failures_count(anywhere):
    with pytest.raises(JobFailed, match="ValueError: after 0 retries"):
        charge.submit(True).result(60)
    with pytest.raises(JobFailed, match="ConnectionError: after 2 retries"):
        charge.submit(False).result(60)


def test_a_retry_by_hand_counts_anew(cluster):
    job = charge.submit(False)
    for _ in range(2):
        with pytest.raises(JobFailed, match="after 2 retries"):
            job.result(60)
        cluster.relais("retry", job.id)


def test_a_task_that_waits_for_a_task_is_warned():
    job = impatient.submit()
    job.result(60)
    assert "billing.impatient is waiting for another job" in job.output()


def test_schedules_come_and_go_with_their_tasks(cluster):
    def declaring(schedule):
        def close(day: date = date.min):
            return day

        own = Relais(cluster.addresses[0], retry_for=60)
        own.task(name="books.Close", queue="books", retries=2, schedule=schedule)(close)
        return own

    both = declaring([Schedule("0 3 1 1 *", args=[date(2030, 1, 2)]), timedelta(days=9)])
    schedules.apply(both, "books", dry_run=True)
    assert schedules.missing(both) == ["books.close", "books.close-2"]
    assert schedules.apply(both, "books") == ["create books.close", "create books.close-2"]
    job = app.transport.send("GET", "schedules/books.close")["job"]
    assert (job["queue"], job["retry"]["max_attempts"], job["payload"]["args"]) == ("books", 3, ["2030-01-02"])

    with pytest.raises(RelaisError, match=r"books\.close: cron"):
        schedules.apply(declaring("at night"), "books")
    assert schedules.apply(declaring([]), "other") == ["no tasks have schedules"]

    cluster.relais("schedules", "pause", "books.close")
    assert sorted(schedules.apply(declaring("0 4 1 1 *"), "books")) == ["delete books.close-2", "update books.close"]
    assert app.transport.send("GET", "schedules/books.close")["paused"]
    assert schedules.apply(declaring([]), "books") == ["delete books.close"]
    assert schedules.missing(both) == ["books.close", "books.close-2"]
