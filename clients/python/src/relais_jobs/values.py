"""Writes values in the forms that the API takes."""

from __future__ import annotations

import json
import math
import re
from datetime import datetime, timedelta
from typing import Any

Json = dict[str, Any]
Duration = str | float | timedelta

DEPTH_MAX = 100
_SECONDS_IN = {"ms": 0.001, "s": 1, "m": 60, "h": 3600, "d": 86400}
_DURATION_PART = re.compile(r"(\d+(?:\.\d+)?)(ms|s|m|h|d)")
_encoder = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"))


def encode(value: object) -> bytes:
    return _encoder.encode(value).encode()


def check(value: object, place: str, depth: int = 0) -> None:
    """Raises TypeError if JSON can't hold a value. `json` itself would turn a key such as 1 into a string."""
    if depth > DEPTH_MAX:
        raise TypeError(f"{place[:80]}... contains itself, or is nested more than {DEPTH_MAX} levels deep")
    if isinstance(value, dict):
        for key, item in value.items():
            if not isinstance(key, str):
                raise TypeError(f"{place} has the key {key!r}, but the keys of JSON are strings")
            check(item, f"{place}[{key!r}]", depth + 1)
    elif isinstance(value, (list, tuple)):
        for index, item in enumerate(value):
            check(item, f"{place}[{index}]", depth + 1)
    elif isinstance(value, float) and not math.isfinite(value):
        raise TypeError(f"{place} is {value}, which JSON can't hold; use None or a string")
    elif value is not None and not isinstance(value, (str, int, float)):
        raise TypeError(f"{place} has the type {type(value).__name__}, which JSON can't hold; convert it first")


def printable(text: str) -> str:
    """Escapes what UTF-8 can't hold, such as the undecodable bytes of a file name."""
    return text.encode(errors="backslashreplace").decode()


def duration(value: Duration) -> str:
    """A number is in seconds. The cluster checks a string."""
    if isinstance(value, str):
        return value
    return f"{max(0, math.ceil(seconds(value) * 1000))}ms"


def seconds(value: Duration) -> float:
    if not isinstance(value, str):
        return value.total_seconds() if isinstance(value, timedelta) else value
    if not value or _DURATION_PART.sub("", value).strip():
        raise ValueError(f"{value!r} is no duration; write it like '90s' or '1m30s'")
    return sum(float(number) * _SECONDS_IN[unit] for number, unit in _DURATION_PART.findall(value))


def moment(value: datetime | str) -> str:
    if not isinstance(value, (datetime, str)):
        raise TypeError(f"{value!r} is no point in time; write datetime.now(timezone.utc) + timedelta(…)")
    if isinstance(value, datetime) and value.utcoffset() is None:
        raise ValueError(f"{value} has no time zone; use a datetime with tzinfo")
    return value if isinstance(value, str) else value.isoformat(timespec="milliseconds")
