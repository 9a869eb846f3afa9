"""Short tasks that a child gets at once. The tests turn the worker's loop by hand, and so choose the order of events."""

import math
import os
import selectors
import time
from pathlib import Path

import pytest
from conftest import HERE, until

from relais_jobs import Relais
from relais_jobs.execution import order_of
from relais_jobs.worker import line
from relais_jobs.worker.attempt import Attempt
from relais_jobs.worker.guard import Guard
from relais_jobs.worker.pool import Pool
from relais_jobs.worker_config import Config

app = Relais()


@app.task(name="act")
def act(folder, number, how):
    with Path(folder, "begun").open("a") as begun:
        begun.write(f"{number} ")
    if how == "print":
        print(number)
    if how == "fail":
        raise ValueError
    if how == "crash":
        os._exit(1)
    while how == "hang" and not Path(folder, "gate").exists():
        time.sleep(0.01)
    return number


class Bench:
    def __init__(self, folder):
        self.folder = folder
        (folder / "begun").touch()
        config = Config("test_lines:app", 1, [], {}, "worker", lease=600, grace=60, folder=str(HERE))
        self.pool = Pool(config, "functions", 1, selectors.DefaultSelector(), Guard())
        self.turn_until(self.pool.free)

    def turn_until(self, look):
        def turn():
            # The output comes before the messages, which is the harder order.
            for key, events in sorted(self.pool.selector.select(0), key=lambda ready: -ready[0].fd):
                key.data(events)
            self.pool.tick(time.monotonic())
            self.pool.start_waiting(time.monotonic())
            return look()

        until("the pool", turn)

    def hand_over(self, *ways):
        self.attempts = []
        for number, how in enumerate(ways):
            job = act.options(at_most_once=how == "once").spec([str(self.folder), number, how], {})
            job.update(id=str(number), attempt=1, fence=1, checkpoint=None)
            self.attempts.append(Attempt({"lease_id": str(number), "job": job}, order_of(job), time.monotonic(), 600))

        self.pool.quiet_successes = len(ways)
        self.pool.waiting.extend(self.attempts)
        self.pool.start_waiting(time.monotonic())
        return self.attempts

    def begun(self):
        return [int(number) for number in (self.folder / "begun").read_text().split()]

    def await_begin(self, number):
        until("the task", lambda: number in self.begun())

    def open_gate(self):
        (self.folder / "gate").touch()

    def ends(self):
        self.turn_until(lambda: all(attempt.end for attempt in self.attempts))
        return [attempt.end.action for attempt in self.attempts]


@pytest.fixture
def bench(tmp_path, monkeypatch):
    monkeypatch.setattr(line, "WAIT_MAX", 600)
    monkeypatch.setattr("relais_jobs.worker.pool.WAIT_MAX", 600)
    bench = Bench(tmp_path)
    yield bench
    for process in bench.pool.processes:
        process.kill()
    bench.pool.guard.update({})
    bench.pool.guard.close()


def test_each_task_has_its_own_result_and_output(bench):
    attempts = bench.hand_over("pass", "print", "print", "pass")
    bench.await_begin(1)
    bench.ends()

    assert [attempt.end.body["result"] for attempt in attempts] == bench.begun() == [0, 1, 2, 3]
    assert ["".join(piece.text for piece in attempt.pieces) for attempt in attempts] == ["", "1\n", "2\n", ""]


@pytest.mark.parametrize("how", ["fail", "crash"])
def test_a_failure_spares_the_rest_of_the_line(bench, how):
    bench.hand_over("pass", how, "pass", "pass")
    assert bench.ends() == ["complete", "fail", "complete", "complete"]
    assert bench.begun() == [0, 1, 2, 3]


def test_tasks_behind_a_long_one_move_to_another_process(bench):
    *_, last = bench.hand_over("pass", "hang", "pass", "pass")
    bench.await_begin(1)
    bench.pool.count = 2
    bench.pool.start_waiting(math.inf)
    bench.turn_until(lambda: last.end)

    bench.open_gate()
    assert bench.ends() == ["complete"] * 4
    assert bench.begun() == [0, 1, 2, 3]


@pytest.mark.parametrize(
    ("stopped", "ends", "begun"),
    [
        (0, ["complete", "complete", "complete"], [0, 1, 2]),
        (1, ["complete", "release", "complete"], [0, 1, 2]),
        (2, ["complete", "complete", "release"], [0, 1]),
    ],
)
def test_a_stop_hits_only_its_task_while_the_child_is_ahead(bench, stopped, ends, begun):
    attempts = bench.hand_over("pass", "hang", "pass")
    bench.await_begin(1)
    bench.pool.stop(attempts[stopped], "it was cancelled", 600)
    bench.turn_until(lambda: attempts[stopped].end)

    bench.open_gate()
    assert bench.ends() == ends
    assert bench.begun() == begun


def test_a_drain_finishes_what_has_begun_and_gives_back_the_rest(bench):
    first, *_ = bench.hand_over("pass", "hang", "pass")
    bench.await_begin(1)
    bench.pool.is_stopping = True
    bench.pool.release_waiting()
    bench.turn_until(lambda: first.end)

    bench.open_gate()
    assert bench.ends() == ["complete", "complete", "release"]
    assert bench.begun() == [0, 1]


def test_a_task_that_runs_at_most_once_stays_with_the_worker(bench):
    *_, once = bench.hand_over("pass", "pass", "once")
    assert list(bench.pool.waiting) == [once]
