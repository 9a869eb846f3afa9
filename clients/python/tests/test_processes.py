"""How tasks are stopped, what they leave behind, and when their processes are replaced."""

import fcntl
import signal
from collections import Counter

import pytest
from conftest import IS_LONG, until
from shop import app

from relais_jobs import JobFailed
from relais_jobs.worker import tree


def submit(name, *args, **options):
    """The module is not imported here, because it changes the time-out of all sockets."""
    return app.call(f"workshop.{name}", args, **options)


def running(name, *args, **options):
    job = submit(name, *args, **options)
    until("progress", lambda: job.info()["progress"])
    return job


def cancel(job):
    job.cancel()
    until("the cancel", lambda: job.state() == "cancelled")


def is_unlocked(path):
    with path.open() as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
    return True


@pytest.fixture(scope="module", params=["--no-preload", "--preload"])
def loading(request):
    return request.param


class TestOneWorker:
    @pytest.fixture(scope="class", autouse=True)
    @classmethod
    def one_worker(cls, cluster, loading):
        with (cluster.folder / "worker.log").open("w") as log:
            cluster.worker("workshop:app", loading, "--concurrency", "2", "--grace", "60", stderr=log)
        yield
        cluster.stop_workers()

    def test_tasks_with_a_pool_end(self):
        count = 2000 if IS_LONG else 10
        jobs = [submit("use_pool", number) for number in range(count)]
        assert [job.result(90) for job in jobs] == list(range(count))

    @pytest.mark.parametrize(
        ("name", "result"), [("terminate_forks", [-signal.SIGTERM]), ("fork_and_exit", 7), ("use_signals", 3)]
    )
    def test_python_behaves_as_outside(self, name, result):
        assert submit(name).result(90) == result

    @pytest.mark.parametrize(
        ("how", "output"), [("blocks", "cleaned up\n"), ("polls", "in its own time\ncleaned up\n")]
    )
    def test_a_cancelled_function_cleans_up(self, how, output):
        job = running("wait", how)
        cancel(job)
        assert job.output() == output

    @pytest.mark.parametrize("name", ["wait", "await_file"])
    def test_a_soft_limit_raises_in_the_task(self, cluster, name):
        assert submit(name, "catches", soft_timeout=0.5).result(90) == "partly"

        job = submit(name, "never", soft_timeout=0.1)
        with pytest.raises(JobFailed, match="failed: SoftTimeout"):
            job.result(90)
        assert f"{job.id} (workshop.{name}) failed with SoftTimeout" in (cluster.folder / "worker.log").read_text()

    @pytest.mark.parametrize(
        ("call", "options"),
        [
            (("leave", "daemon", "crash"), {}),
            (("leave", "shell", "raise"), {}),
            (("leave", "daemon"), {"timeout": 4}),
            (("aleave", "daemon", "raise"), {}),
            (("aleave", "thread"), {"timeout": 4}),
            (("aleave", "executor"), {"soft_timeout": 0.1}),
        ],
    )
    def test_the_work_of_an_attempt_is_over_before_the_next(self, call, options):
        assert submit(*call, retries=1, retry_delay=0, **options).result(90) == "alone"

    @pytest.mark.parametrize("what", ["shell", "executor"])
    def test_the_work_of_a_coroutine_is_stopped_without_its_neighbour(self, cluster, what):
        (cluster.folder / what).unlink(missing_ok=True)
        neighbour = running("await_file", what, at_most_once=True)
        job = running("aleave", what)
        cancel(job)
        assert is_unlocked(cluster.folder / job.id)

        (cluster.folder / what).touch()
        neighbour.result(90)


def test_a_daemon_dies_with_a_killed_worker(cluster, worker, loading):
    process = worker("workshop:app", loading, "--concurrency", "1", "--queue", "killed")
    job = running("leave", "daemon", queue="killed")
    process.kill()
    until("the end of the daemon", lambda: is_unlocked(cluster.folder / job.id))
    job.cancel()


def test_a_task_whose_programs_die_of_a_deploy_runs_again(worker, loading):
    process = worker("workshop:app", loading, "--concurrency", "2")
    jobs = [running("convert", how) for how in ("pool", "program")]
    for pid in [process.pid, *(program.pid for program in tree.below([process.pid]))]:
        tree.send(pid, signal.SIGTERM)
    assert process.wait(90) == 0

    worker("workshop:app", "--concurrency", "1")
    assert [job.result(90) for job in jobs] == ["again", "again"]


def test_a_process_is_replaced_after_its_tasks_or_with_too_much_memory(cluster, worker, loading):
    process = worker("workshop:app", loading, "--concurrency", "1", "--max-tasks", "3", "--max-memory", "100MiB")
    all_pids = set()
    for name in ("grow", "agrow"):
        pids = [submit(name, size, at_most_once=True).result(90) for size in (0, 0, 0, 100, 0)]
        assert list(Counter(pids).values()) == [3, 1, 1]
        all_pids.update(pids)

    process.terminate()
    assert process.wait(90) == 0
    assert all((cluster.folder / f"{hook}-{pid}").exists() for pid in all_pids for hook in ("started", "stopped"))
