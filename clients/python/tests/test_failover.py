"""Tasks go through kills of the dispatcher and of workers. Client and workers are told of one node only."""

import contextlib
import signal
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from conftest import IS_LONG, is_alive, until
from shop import charge, file, hang, square

from relais_jobs import JobFailed

NODES = 3


def test_every_result_is_right_and_no_attempts_overlap(cluster, worker, monkeypatch):
    monkeypatch.setenv("FOLDER", str(cluster.folder))
    rounds, each = (10, 2000) if IS_LONG else (2, 300)
    file("locks").touch()

    def start_worker():
        addresses = ",".join(cluster.addresses)
        return worker("shop:app", "--concurrency", "2", "--lease", "4", RELAIS_ADDR=addresses)

    def await_runs(what, count):
        """The time limit is for a stall. On a busy machine, a whole round can take minutes."""
        while (done := file("locks").stat().st_size) <= count:
            until(what, lambda done=done: file("locks").stat().st_size > done)

    workers, submitted = [worker("shop:app", "--concurrency", "2", "--lease", "4"), start_worker()], []
    with ThreadPoolExecutor(2) as threads:
        for round in range(rounds):
            dispatcher = cluster.await_whole()
            submitted += [threads.submit(square.submit, number) for number in range(round * each, (round + 1) * each)]
            await_runs("tasks at work", round * each + 50)
            cluster.kill(dispatcher)
            await_runs("tasks after the failover", round * each + 150)
            workers.pop().kill()
            workers.append(start_worker())
            cluster.start(dispatcher)
    results = [future.result().result(120) for future in submitted]
    assert results == [number * number for number in range(rounds * each)]
    assert list(cluster.folder.glob("overlap-*")) == []
    print(f"{len(results)} tasks, {file('locks').stat().st_size} runs, {rounds} kills of each kind")


def test_no_task_that_runs_at_most_once_begins_twice(cluster, worker):
    def start_worker():
        return worker("shop:app", "--concurrency", "3", "--lease", "4", RELAIS_ADDR=",".join(cluster.addresses))

    def stop_twice(process, _task):
        process.send_signal(signal.SIGTERM)
        process.send_signal(signal.SIGINT)
        process.wait(90)

    def kill_all_nodes(process, task):
        for name in cluster.hosts:
            cluster.kill(name)
        # The task must outlive its lease, because nothing could start in its place.
        time.sleep(5)
        assert is_alive(task)
        for name in cluster.hosts:
            cluster.start(name)
        stop_twice(process, task)

    def kill_worker(process, _task):
        process.kill()
        process.wait()

    def freeze_worker(process, task):
        process.send_signal(signal.SIGSTOP)
        until("the loss of the task", lambda: jobs[held].state() == "failed")
        process.send_signal(signal.SIGCONT)
        assert is_alive(task)
        stop_twice(process, task)

    def stop_dispatcher_and_worker(process, task):
        name = cluster.await_whole()
        cluster.nodes[name].terminate()
        stop_twice(process, task)
        cluster.nodes[name].communicate(timeout=90)
        cluster.start(name)

    def begun():
        return [tuple(map(int, line.split())) for line in charges.read_text().split("\n")[:-1]]

    faults = [stop_twice, kill_all_nodes]
    if IS_LONG:
        faults = [*faults, kill_worker, freeze_worker, stop_dispatcher_and_worker] * 2
    each = 500 if IS_LONG else 30
    charges = cluster.folder / "charges"
    charges.touch()

    succeeded = set()
    for round, fault in enumerate(faults):
        cluster.await_whole()
        numbers = range(round * each, (round + 1) * each)
        # This task is sure to run at the fault, with others before and behind it.
        held = numbers[each // 3]
        jobs = {number: charge.submit(number, number == held) for number in numbers}
        process = start_worker()
        fault(process, until("the held task", lambda held=held: dict(begun()).get(held)))
        if process.poll() is not None:
            process = start_worker()

        for number, job in jobs.items():
            with contextlib.suppress(JobFailed):
                assert job.result(120) == number
                succeeded.add(number)
        assert held not in succeeded
        process.terminate()
        process.wait(90)

    beginnings = Counter(number for number, _ in begun())
    assert set(beginnings.values()) == {1}
    assert succeeded <= beginnings.keys()
    assert len(succeeded) > len(faults) * each / 2
    print(f"{len(faults) * each} tasks, {len(faults)} faults: {len(beginnings)} began, {len(succeeded)} succeeded")


def test_the_output_of_a_lost_attempt_outlives_the_node_that_has_stored_it(cluster, worker):
    cluster.await_whole()
    worker("shop:app", "--concurrency", "1", "--lease", "4", RELAIS_ADDR=cluster.addresses[1])
    job = hang.submit("never")
    until("output", job.output)
    cluster.stop_workers()
    until("the end of the lease", lambda: job.state() == "queued")
    assert job.output() == "it hangs\n"
    cluster.nodes["n2"].terminate()
    cluster.nodes["n2"].wait(60)
    assert job.output() == "it hangs\n"
