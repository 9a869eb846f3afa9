"""Job options, and the API fields that they map to."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any, Protocol, TypedDict, cast, runtime_checkable

from .jobs import Handle
from .values import Duration, Json, duration, moment, seconds

# The retries of a task that names exceptions, but no number.
NAMED_RETRIES = 3


class Debounce(TypedDict, total=False):
    key: str
    delay: Duration
    max_wait: Duration


@runtime_checkable
class FailureHandler(Protocol):
    """A task. Its class isn't named here because it depends on this module."""

    def as_failure_handler(self, failed: Json) -> Json: ...


class Options(TypedDict, total=False):
    queue: str
    priority: int
    retries: int
    retry_on: type[BaseException] | Sequence[type[BaseException]]
    retry_delay: Duration
    retry_backoff: float
    retry_max_delay: Duration
    retry_jitter: bool
    at_most_once: bool
    timeout: Duration
    soft_timeout: Duration
    delay: Duration
    run_at: datetime | str
    expires_at: datetime | str
    key: str
    unique: str | Mapping[str, Any]
    on_failure: FailureHandler | None
    drop_payload: bool
    share: str | int
    debounce: Debounce
    labels: Mapping[str, str]
    metadata: Mapping[str, Any]
    depends_on: Sequence[Handle[Any] | str]
    secrets: Mapping[str, str]
    fields: Mapping[str, Any]


def check(options: Options) -> Options:
    for name in options.keys() - Options.__annotations__.keys():
        raise TypeError(f"unknown option {name!r}; valid options are {', '.join(Options.__annotations__)}")
    if isinstance(options.get("retry_backoff"), bool):
        raise TypeError(
            "`retry_backoff` must be a number; the delay is multiplied by it after each retry "
            "(default: 2; use 1 for a constant delay)"
        )
    if not isinstance(options.get("debounce") or {}, Mapping):
        raise TypeError('`debounce` must be a dict such as {"key": "user-7", "delay": 5, "max_wait": 60}')
    if (handler := options.get("on_failure")) and not isinstance(handler, FailureHandler):
        raise TypeError("`on_failure` must be a task that takes one argument; decorate the function with @app.task")
    return options


def _merged(base: Mapping[str, Any], changes: Mapping[str, Any]) -> Json:
    merged = dict(base)
    for name, value in changes.items():
        are_maps = isinstance(value, Mapping) and isinstance(base.get(name, {}), Mapping)
        merged[name] = _merged(base.get(name, {}), value) if are_maps else value
    return merged


def merge(base: Options, changes: Options) -> Options:
    """Merges options. Dicts such as `fields` and `labels` keep any entries that `changes` doesn't override."""
    return cast(Options, _merged(base, check(changes)))


def retried_errors(options: Options) -> tuple[type[BaseException], ...]:
    named = options.get("retry_on")
    if named is None:
        return (BaseException,)

    errors = tuple(named) if isinstance(named, Sequence) else (named,)
    if not all(isinstance(error, type) and issubclass(error, BaseException) for error in errors):
        raise TypeError("`retry_on` must contain exception classes, such as (ConnectionError, TimeoutError)")
    return errors


def _fields_of(name: str, value: Any, given: Json) -> Json:
    match name:
        case "retries":
            return {"retry": {"max_attempts": value + 1}}
        case "retry_on":
            attempts = given.get("retries", NAMED_RETRIES) + 1
            return {"retry": {"max_attempts": attempts, "non_retryable": ["timeout", "worker:ProcessDied"]}}
        case "retry_delay":
            return {"retry": {"initial_interval": duration(value)}}
        case "retry_backoff":
            return {"retry": {"backoff_coefficient": value}}
        case "retry_max_delay":
            return {"retry": {"maximum_interval": duration(value)}}
        case "retry_jitter":
            return {"retry": {"jitter": "full" if value else "none"}}
        case "at_most_once":
            if value and given.get("retries") and "retry_on" not in given:
                raise TypeError(
                    "`retries` could run an `at_most_once` task twice; use `retry_on` to list the exceptions that are "
                    "safe to retry"
                )
            return {"retry": {"on_lost": "fail" if value else "retry"}}
        case "timeout" | "delay":
            return {name: duration(value)}
        case "soft_timeout":
            return {"metadata": {name: seconds(value)}}
        case "run_at" | "expires_at":
            return {name: moment(value)}
        case "share":
            return {name: str(value)}
        case "debounce":
            return {name: {part: own if part == "key" else duration(own) for part, own in value.items()}}
        case "unique" if isinstance(value, str):
            return {name: {"key": value}}
        case "unique":
            return {name: {part: duration(own) if part == "for" else own for part, own in value.items()}}
        case "key":
            return {"idempotency_key": value}
        case "depends_on":
            return {name: [{"id": parent if isinstance(parent, str) else parent.id} for parent in value]}
        case "secrets":
            return {name: dict(value)}
    return {name: value}


def apply(options: Options, spec: Json) -> Json:
    """Returns a copy of `spec` with the options applied."""
    if not options:
        return dict(spec)

    given: Json = {name: value for name, value in check(options).items() if value is not None}
    fields = given.pop("fields", {})
    if handler := given.pop("on_failure", None):
        spec = spec | {"on_complete": handler.as_failure_handler(spec)}
    for name, value in given.items():
        spec = _merged(spec, _fields_of(name, value, given))
    return _merged(spec, fields)
