"""The conformance suite's application in Python. tasks.ts is the same application in TypeScript.

`python tasks.py TASK CALLS` submits a task once for each of the JSON inputs in CALLS, and prints the results.
"""

import asyncio
import contextlib
import json
import os
import sys
import time

from relais_jobs import Relais

app = Relais(retry_for=120)


def note(file, event):
    with open(file, "a") as events:
        events.write(f"{event} {os.getpid()}\n")


@app.task(name="record")
async def record(file):
    note(file, "start")
    await asyncio.sleep(0.02)
    return file


@app.task(name="wait")
async def wait(file):
    note(file, "start")
    try:
        while not os.path.exists(f"{file}.go"):
            await asyncio.sleep(0.05)
    except asyncio.CancelledError:
        note(file, "stopped")
        raise
    note(file, "end")


@app.task(name="ignore")
async def ignore(file):
    note(file, "start")
    while not os.path.exists(f"{file}.go"):
        with contextlib.suppress(asyncio.CancelledError):
            await asyncio.sleep(0.05)


def wait_without_yielding(file):
    while not os.path.exists(f"{file}.go"):
        time.sleep(0.05)


@app.task(name="block")
async def block(file):
    note(file, "start")
    wait_without_yielding(file)
    note(file, "end")


@app.task(name="echo")
async def echo(value):
    return value


@app.task(name="greet")
async def greet(greeting, name):
    return f"{greeting}, {name}"


if __name__ == "__main__":
    task, calls = sys.argv[1:]
    jobs = []
    for value in json.loads(calls):
        jobs.append(app.call(task, kwargs=value) if task == "greet" else app.call(task, [value]))
        time.sleep(0.01)
    print(json.dumps([job.result() for job in jobs]))
