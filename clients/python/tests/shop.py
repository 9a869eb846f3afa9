"""The tasks of the tests."""

import asyncio
import fcntl
import logging
import os
import re
import subprocess
import sys
import time
from pathlib import Path

from relais_jobs import Fail, Postpone, Relais, Retry, current_job

app = Relais()


def file(name):
    return Path(os.environ["FOLDER"]) / name


@app.task
def add(a, b=0):
    return a + b


@app.task(queue="mail", secrets={"PASSWORD": "smtp"})
def talk():
    password = current_job().secrets["PASSWORD"]
    print("password", password[:4], end="", flush=True)
    # The secret is cut in two by a report.
    while "password" not in app.job(current_job().id).output():
        time.sleep(0.05)
    print(password[4:])
    logging.getLogger("shop").info("logged é")
    subprocess.run(["echo", "from a program"], check=True)
    return password


@app.task
def count(lines):
    for line in range(lines):
        print(line)


@app.task(retries=2, retry_delay="1h")
def misbehave(how):
    job = current_job()
    if how == "error":
        return {}["missing"]
    if how == "final":
        raise Fail("no such customer")
    if how == "exit":
        sys.exit(0)
    if how == "crash":
        os.kill(os.getpid(), 9)
    if how == "resume" and job.attempt < 5:
        job.save_checkpoint([*(job.checkpoint or []), job.attempt])
        raise Retry(after=0.01) if job.attempt < 3 else Postpone("10ms")
    return {"set": {1}, "large": "x" * 70_000, "nan": float("nan")}.get(how, job.checkpoint)


@app.task
def hang(name, how="sleep"):
    job = current_job()
    if file(job.id).exists():
        return "again"
    file(job.id).touch()
    print("it hangs")
    program = subprocess.Popen(["sleep", "600"])
    job.progress(f"{os.getpid()} {program.pid}")
    if how == "hold the interpreter":
        re.match("(a*)*b", "a" * 100)
    while not file(name).exists() and not (how == "look" and job.cancelled):
        time.sleep(0.02)
    program.kill()
    return "done"


@app.task
async def meet(name, others):
    print(f"{name} is here")
    file(name).touch()
    current_job().progress("waiting")
    try:
        while not all(file(other).exists() for other in others):
            await asyncio.sleep(0.02)
    finally:
        print(f"{name} leaves")
    return os.getpid()


@app.task(fields={"retry": {"max_lost": 20}})
def square(number):
    """Notes if another attempt of its job runs. The kernel keeps a lock exactly as long as its process."""
    with file("locks").open("a") as locks:
        try:
            fcntl.lockf(locks, fcntl.LOCK_EX | fcntl.LOCK_NB, 1, number)
        except OSError:
            file(f"overlap-{number}").touch()
        locks.write(".")
        time.sleep(0.002)
    return number * number


@app.task(at_most_once=True)
def charge(number, hangs):
    with file("charges").open("a") as charges:
        charges.write(f"{number} {os.getpid()}\n")
    time.sleep(600 if hangs else 0.005)
    return number
