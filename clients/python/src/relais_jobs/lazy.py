"""Recognises Django's lazy strings, such as those from `gettext_lazy`, without importing Django."""

from __future__ import annotations

import copy
import dataclasses
import sys
from collections.abc import Iterator
from typing import Any, TypeVar

T = TypeVar("T")


def is_lazy_text(value: object) -> bool:
    promise = getattr(sys.modules.get("django.utils.functional"), "Promise", None)
    # A promise has the methods of the type that it stands for, which can also be a number or a list.
    return promise is not None and issubclass(type(value), promise) and hasattr(value, "casefold")


def snapshot(value: T) -> T:
    """Returns a deep copy, with lazy strings evaluated in the current language. The value must not contain cycles."""
    texts: dict[int, Any] = {id(text): str(text) for text in _lazy_texts(value)}
    return copy.deepcopy(value, texts)


def _lazy_texts(value: Any) -> Iterator[object]:
    if is_lazy_text(value):
        yield value
    elif isinstance(value, dict):
        yield from _lazy_texts(list(value.items()))
    elif isinstance(value, (list, tuple)):
        for item in value:
            yield from _lazy_texts(item)
    elif dataclasses.is_dataclass(type(value)):
        yield from _lazy_texts([getattr(value, field.name) for field in dataclasses.fields(value)])
