"""Tasks of Django that end in many ways, and a receiver that writes down what it hears of them."""

from __future__ import annotations

import json
import os
import time
from datetime import date, timedelta
from pathlib import Path

from django.dispatch import receiver
from django.utils.module_loading import import_string

from relais_jobs import Fail, Postpone, current_job
from relais_jobs.django import task_options

from . import PACKAGE

task = import_string(f"{PACKAGE}.task")
task_finished = import_string(f"{PACKAGE}.signals.task_finished")


def summary(result):
    return [str(result.status), *(error.exception_class.__name__ for error in result.errors)]


@receiver(task_finished)
def write_down(task_result, **_):
    with Path(os.environ["FOLDER"], task_result.id).open("a") as file:
        print(json.dumps(summary(task_result)), file=file)
    if task_result.args == ["bad receiver"]:
        raise RuntimeError("the receiver has a bug")


@task(takes_context=True)
@task_options(retries=1, retry_on=ConnectionError, retry_delay=0)
def end(context, how):
    match how:
        case "not a number":
            return float("nan")
        case "interrupt":
            raise KeyboardInterrupt
        case "fail":
            raise Fail("no such book")
        case "offline":
            raise ConnectionError
        case "offline once" if not context.task_result.errors:
            raise ConnectionError
        case "postpone" if current_job().checkpoint is None:
            current_job().save_checkpoint(True)
            raise Postpone(0)
        case "wait":
            current_job().progress("waiting")
            time.sleep(600)


@task(takes_context=True)
@task_options(schedule=timedelta(days=1))
async def extend(context, due: date = date.min) -> date:
    return due + timedelta(weeks=2)


@task(backend="dummy")
@task_options(at_most_once=True)
def echo(value):
    return value
