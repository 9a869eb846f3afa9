"""Determines the queue, priority and task name for a message's job."""

from __future__ import annotations

import functools
import hashlib
import re
from typing import Any
from urllib.parse import quote

from celery import current_app

NAME_CHARS_MAX = 64
TASK_BYTES_MAX = 200
USUAL_PRIORITY = 50
# Celery's usual ten levels fill one half of the range. Levels that are close would differ only by minutes of waiting.
LEVEL_STEP = 5
LEVELS = 10


@functools.lru_cache
def plain_name(name: str) -> str:
    """Returns a valid queue or schedule name. Different inputs give different names."""
    plain = re.sub(r"[^a-z0-9._-]+", "-", name.lower()).lstrip("._-")
    if plain == name and 0 < len(name) <= NAME_CHARS_MAX:
        return name

    digest = hashlib.sha256(name.encode()).hexdigest()[:6]
    return f"{plain[: NAME_CHARS_MAX - len(digest) - 1].rstrip('-')}-{digest}".lstrip("-")


@functools.lru_cache
def job_task(name: str) -> str:
    """Returns a task's name in the cluster. Celery allows any string as a name, but the cluster doesn't."""
    escaped = "".join(quote(char) if char.isspace() or not char.isprintable() else char for char in name)
    if len(escaped.encode()) <= TASK_BYTES_MAX:
        return escaped
    return f"{escaped[:40]}-{hashlib.sha256(name.encode()).hexdigest()[:16]}"


def zero_is_highest(broker_url: str | None, options: dict[str, Any]) -> bool:
    """Returns whether the app treats 0 as the highest priority, as Redis does. In RabbitMQ, 0 is the lowest."""
    if "zero_is_highest" in options:
        return bool(options["zero_is_highest"])
    return str(broker_url).startswith(("redis", "sentinel", "valkey"))


def job_priority(level: int | None, *, is_reversed: bool) -> int:
    distance = LEVEL_STEP * max(0, min(int(level or 0), LEVELS))
    return USUAL_PRIORITY - distance if is_reversed else USUAL_PRIORITY + distance


def queue_for(exchange: str, routing_key: str) -> str:
    """Returns the Celery queue that a broker would route the message to."""
    if not exchange:
        return routing_key

    queues = current_app.amqp.queues.values()
    found = {queue.name for queue in queues if _is_bound(queue, exchange, routing_key)}
    if len(found) == 1:
        return str(found.pop())

    route = f"exchange {exchange!r} with routing key {routing_key!r}"
    if not found:
        raise LookupError(f"no queue is bound to {route}; add one to task_queues, or specify a queue")
    raise NotImplementedError(
        f"{route} routes to multiple queues, which Relais doesn't support; send the task to each queue separately"
    )


def _is_bound(queue: Any, exchange: str, routing_key: str) -> bool:
    for binding in (queue, *queue.bindings):
        if binding.exchange is None or binding.exchange.name != exchange:
            continue
        if type(queue).__name__ == "Broadcast":
            raise NotImplementedError(
                "Relais delivers each task to a single worker and doesn't support Broadcast queues; use a regular queue"
            )
        if _matches(binding.exchange.type, binding.routing_key or "", routing_key):
            return True
    return False


def _matches(exchange_type: str, pattern: str, routing_key: str) -> bool:
    if exchange_type == "fanout":
        return True
    if exchange_type != "topic":
        return pattern == routing_key

    wildcards = {"*": r"\.[^.]*", "#": r"(\.[^.]*)*"}
    words = [wildcards.get(word, re.escape(f".{word}")) for word in pattern.split(".")]
    return re.fullmatch("".join(words), f".{routing_key}") is not None


def is_built_in(task: str) -> bool:
    return task.startswith("celery.")


def first_own_task(value: Any) -> str | None:
    """Finds one of the application's own tasks in the arguments of a built-in task.

    Built-in tasks exist in every application, so routing uses the application's own task to pick the right workers.
    """
    if isinstance(value, dict):
        task = value.get("task")
        if isinstance(task, str) and not is_built_in(task):
            return task
        value = list(value.values())

    found = map(first_own_task, value) if isinstance(value, (list, tuple)) else ()
    return next(filter(None, found), None)
