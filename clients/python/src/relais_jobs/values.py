"""Converts values to the formats that the API accepts."""

from __future__ import annotations

import json
import math
import re
from datetime import datetime, timedelta
from typing import Any

from .lazy import is_lazy_text

Json = dict[str, Any]
Duration = str | float | timedelta

DEPTH_MAX = 100
_UNITS = {
    0.001: "ms msec msecs millisecond milliseconds",
    1: "s sec secs second seconds",
    60: "m min mins minute minutes",
    3600: "h hr hrs hour hours",
    86_400: "d day days",
    604_800: "w week weeks",
}
_SECONDS_IN = {name: length for length, names in _UNITS.items() for name in names.split()}
_NUMBER = r"\d+(?:\.\d+)?"
_DURATION_PART = re.compile(rf"({_NUMBER})\s*([a-zA-Z]+)")
_ISO_DURATION = re.compile(rf"P((?:\d+[WD])*)(?:T((?:{_NUMBER}[HMS])+))?", re.IGNORECASE)


def _as_text(value: object) -> str:
    if not is_lazy_text(value):
        raise TypeError(f"type {type(value).__name__} is not JSON serializable; convert the value first")
    return str(value)


_encoder = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":"), default=_as_text)


def encode(value: object) -> bytes:
    return _encoder.encode(value).encode()


def check(value: object, place: str, depth: int = 0) -> None:
    """Raises TypeError if a value isn't JSON serializable. Unlike `json`, it rejects non-string keys such as 1."""
    if depth > DEPTH_MAX:
        raise TypeError(f"{place[:80]}... contains itself, or is nested more than {DEPTH_MAX} levels deep")
    if isinstance(value, dict):
        for key, item in value.items():
            if not isinstance(key, str):
                raise TypeError(f"{place} contains the key {key!r}, but JSON keys must be strings")
            check(item, f"{place}[{key!r}]", depth + 1)
    elif isinstance(value, (list, tuple)):
        for index, item in enumerate(value):
            check(item, f"{place}[{index}]", depth + 1)
    elif isinstance(value, float) and not math.isfinite(value):
        raise TypeError(f"{place} is {value}, which JSON can't represent; use None or a string")
    elif value is not None and not isinstance(value, (str, int, float)):
        raise TypeError(f"{place} has type {type(value).__name__}, which is not JSON serializable; convert it first")


def printable(text: str) -> str:
    """Escapes anything that UTF-8 can't encode, such as undecodable bytes in a file name."""
    return text.encode(errors="backslashreplace").decode()


def duration(value: Duration) -> str:
    """Formats a duration for the API. Numbers are seconds, and strings are left for the cluster to validate."""
    if isinstance(value, str):
        return value
    return f"{max(0, math.ceil(seconds(value) * 1000))}ms"


def seconds(value: Duration) -> float:
    if not isinstance(value, str):
        return value.total_seconds() if isinstance(value, timedelta) else value

    text = value.strip()
    if re.fullmatch(_NUMBER, text):
        return float(text)
    if iso := _ISO_DURATION.fullmatch(text):
        text = "".join(iso.groups("")).lower()

    parts = _DURATION_PART.findall(text)
    # A capital M means months elsewhere.
    has_wrong_unit = any(unit == "M" or unit.lower() not in _SECONDS_IN for _, unit in parts)
    if not parts or has_wrong_unit or _DURATION_PART.sub("", text).strip():
        raise ValueError(f"{value!r} is not a valid duration; use a format such as '90s' or '1m30s'")
    return sum(float(number) * _SECONDS_IN[unit.lower()] for number, unit in parts)


def moment(value: datetime | str) -> str:
    if not isinstance(value, (datetime, str)):
        raise TypeError(f"{value!r} is not a datetime; use a value such as datetime.now(timezone.utc) + timedelta(…)")
    if isinstance(value, datetime) and value.utcoffset() is None:
        raise ValueError(f"{value} has no time zone; use a datetime with tzinfo")
    return value if isinstance(value, str) else value.isoformat(timespec="milliseconds")
