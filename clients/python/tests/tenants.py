"""An app whose tasks share names and keys with other deployments, and whose coroutines misbehave."""

import asyncio
import os
import time
from pathlib import Path

from relais_jobs import Failure, Postpone, Relais, current_job

app = Relais()


def note(name, text):
    with Path(os.environ["FOLDER"], name).open("a") as file:
        file.write(f"{text}\n")


def exists(name):
    return Path(os.environ["FOLDER"], name).exists()


@app.task
def where(fails=False):
    assert not fails
    return app.namespace


@app.task
def echo(value=None):
    return value


@app.task
def report(failure: Failure):
    note(failure.kwargs["log"], f"{failure.id} {failure.task} {failure.state} {failure.error}")


@app.task(on_failure=report)
def charge(how, log):
    if how == "crash":
        os._exit(3)
    assert how == "well", "card declined"


@app.task
def call_api():
    if current_job().attempt == 1:
        raise Postpone("1h", pause_share=True)


@app.task
async def neighbour(log, signal):
    note(log, "neighbour")
    while not exists(signal):
        await asyncio.sleep(0.05)


@app.task
async def stubborn(log, signal):
    """Its thread is inside one call of a C function, where no exception reaches it."""
    note(log, f"stubborn {os.getpid()}")
    if not exists(signal):
        await asyncio.to_thread(time.sleep, 600)


@app.task
async def blocker(log):
    note(log, "blocker")
    time.sleep(600)  # noqa: ASYNC251


@app.task
async def crasher():
    await asyncio.sleep(0.3)
    os._exit(9)
