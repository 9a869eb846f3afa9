"""One worker, and what its tasks do."""

import asyncio
import json
from datetime import datetime

import pytest
from conftest import until
from shop import add, app, count, hang, meet, misbehave, talk

from relais_jobs import JobFailed, Relais, RequestRefused, Unreachable


@pytest.fixture(scope="module", autouse=True)
def one_worker(cluster):
    cluster.worker("shop:app", "--concurrency", "2", "--name", "w1", "--grace", "1")


def failure(job):
    with pytest.raises(JobFailed) as failed:
        job.result(60)
    return failed.value


def results_of(group):
    """Waits for as long as tasks succeed. Beside the tests of the browser, hundreds of them can take minutes."""
    succeeded = 0
    while True:
        try:
            return group.result(30)
        except TimeoutError:
            before = succeeded
            succeeded = group.info()["counts"]["succeeded"]
            assert succeeded > before, "the group has stalled"


def test_results_come_back_as_they_were():
    assert add.submit(2**70, b=1).result(60) == 2**70 + 1
    assert add.submit("é", "😀").result(60) == "é😀"
    assert results_of(add.map(range(600))) == list(range(600))
    assert add.map([]).result() == []
    assert add.submit(1).output() == ""
    assert "TypeError" in str(failure(add.map([1, "a"])))


def test_a_key_gives_one_job_and_a_delay_holds_it_back():
    job, again = (add.options(delay="1h", key="wélcome-7").submit(1) for _ in range(2))
    assert (job.id, job.state()) == (again.id, "scheduled")
    after = add.options(depends_on=[job]).submit(1)
    assert after.state() == "blocked"
    job.cancel()
    assert failure(job).state == "cancelled"


@pytest.mark.parametrize("value", [{1}, b"a", {1: 2}, float("inf"), [datetime.now()]])
def test_a_value_that_json_cannot_hold_is_refused_at_the_submit(value):
    with pytest.raises(TypeError, match=r"args\[0\]"):
        add.submit(value)


def test_other_mistakes_are_named():
    with pytest.raises(TypeError, match="'c'"):
        add.submit(1, c=2)
    with pytest.raises(TypeError, match="unknown option 'countdown'"):
        add.options(countdown=3)
    with pytest.raises(RequestRefused, match="/timeout"):
        add.options(timeout="soon").submit(1)
    with pytest.raises(Unreachable, match=":7791"):
        Relais(f"{app.transport.current.host}:7791", retry_for=0).command(["true"])


def test_an_error_arrives_with_its_traceback():
    error = failure(misbehave.options(retries=0).submit("error"))
    assert error.message == "KeyError: 'missing'"
    assert error.traceback.startswith("Traceback") and 'return {}["missing"]' in str(error)


@pytest.mark.parametrize(
    ("how", "retries", "said"),
    [
        ("final", 2, "Fail: no such customer"),
        ("set", 2, "the result has type set"),
        ("nan", 2, "the result is nan"),
        ("large", 2, "the limit is 64 KiB"),
        ("exit", 0, "SystemExit"),
        ("crash", 0, "signal 9"),
    ],
)
def test_no_bad_end_is_a_success(how, retries, said):
    assert said in failure(misbehave.options(retries=retries).submit(how)).message


def test_a_task_asks_for_its_next_attempt_and_continues_at_its_checkpoint():
    assert misbehave.submit("resume").result(60) == [1, 2, 3, 4]


def test_output_is_complete_and_masked(cluster):
    cluster.relais("secrets", "set", "smtp", input="correct horse")
    job = talk.submit()
    assert job.result(60) == "***"
    assert sorted(job.output().splitlines()) == ["INFO shop: logged é", "from a program", "password ***"]
    job = count.submit(150_000)
    job.result(60)
    assert job.output().split() == [str(line) for line in range(150_000)]


def test_coroutines_share_a_loop_and_keep_their_output_apart():
    async def both():
        jobs = [await meet.asubmit(name, ["a", "b"]) for name in "ab"]
        return jobs, await asyncio.gather(*(job.aresult(60) for job in jobs))

    jobs, pids = asyncio.run(both())
    assert pids[0] == pids[1]
    assert [job.output() for job in jobs] == ["a is here\na leaves\n", "b is here\nb leaves\n"]


@pytest.mark.parametrize("call", [(hang, "never", "look"), (hang, "never", "sleep"), (meet, "c", ["never"])])
def test_a_cancel_ends_a_task(call):
    job = call[0].submit(*call[1:])
    until("progress", lambda: job.info()["progress"])
    job.cancel()
    assert failure(job).state == "cancelled"


def test_a_time_limit_ends_a_task():
    jobs = [hang.options(timeout=2).submit("never"), meet.options(timeout=2).submit("d", ["never"])]
    assert all("timeout" in failure(job).message for job in jobs)


def test_a_task_that_no_worker_offers_waits_and_says_so(cluster):
    add.submit(1).result(60)
    job = app.call("shop.new")
    with pytest.raises(TimeoutError, match="no worker handles the task"):
        job.result(0.2)
    [listed] = json.loads(cluster.relais("workers", "-o", "json"))["workers"]
    assert listed["name"] == "w1" and "shop.add" in listed["tasks"] and job.info()["attempts"] == []
    assert "shop.add" in cluster.relais("workers")


def test_commands_copies_and_workflows(cluster):
    job = app.command(["sh", "-c", "echo $A"], env={"A": "hello"})
    job.result(60)
    assert app.job(job.id).output() == "hello\n"
    (cluster.folder / "from.txt").write_text("1")
    app.copy(str(cluster.folder / "from.txt"), f"{cluster.folder}/to/").result(60)
    assert (cluster.folder / "to/from.txt").read_text() == "1"
    (cluster.folder / "sums.yaml").write_text("""
workflow: sums
params: {n: {type: integer}}
steps:
  first: {task: {name: shop.add, args: ["${{ params.n }}"], kwargs: {b: 1}}}
  each: {needs: [first], for_each: [1, 2], task: {name: shop.add, args: ["${{ item }}", "${{ steps.first.result }}"]}}
""")
    cluster.relais("apply", str(cluster.folder / "sums.yaml"))
    assert app.run("sums", {"n": 4}).result(60) == {"first": 5, "each": [6, 7]}
