"""Passes a result to the next task in a chain, preserving its original type.

Two classes can have identical JSON, so the worker first restores a result using the annotation of the task that
returned it.
"""

from __future__ import annotations

import contextlib
import inspect
import typing
from typing import Any, NamedTuple

from .conversion import LISTS, UNIONS, Annotations, check_arrival, fits, is_restored, restore_without_guess

_PLACE = "the previous task's result"


class Input(NamedTuple):
    json: Any
    # As its task has returned it. It is JSON, too, if the worker does not have that task.
    returned: Any


def input_of(json: Any, source: Annotations | None) -> Input:
    # A deploy may have changed the annotation since the result was stored.
    with contextlib.suppress(TypeError):
        if source:
            return Input(json, source.restore_result(json))
    return Input(json, json)


def joined(inputs: list[Input]) -> Input:
    return Input([one.json for one in inputs], [one.returned for one in inputs])


def argument(given: Input, hint: Any) -> Any:
    """Converts an input to the annotated type. Raises TypeError if that would change the original value's class."""
    if fits(given.returned, hint):
        return given.returned

    restored = restore_without_guess(hint, given.json, _PLACE)
    check_arrival(given.returned, restored, _PLACE, may_be_json=True)
    return restored


def check_link(name: str, hint: Any, source: Annotations) -> None:
    """Raises TypeError if, judging by the type annotations, task `name` can't accept the result of `source`."""
    taken = _classes(hint)
    given = _classes(source.result_hint)
    if not (taken and given and all(map(is_restored, taken + given))):
        return
    if not any(issubclass(kind, tuple(taken)) for kind in given):
        raise TypeError(
            f"{name} accepts {_names(taken)}, but the previous part of the chain returns {_names(given)}; add the "
            "returned type to the annotation of the task's first parameter"
        )


def _classes(hint: Any) -> list[Any]:
    """Returns the types in an annotation, flattening lists and unions and omitting None."""
    if typing.get_origin(hint) in (*UNIONS, *LISTS):
        return [kind for part in typing.get_args(hint) for kind in _classes(part)]
    return [] if hint is type(None) else [hint if inspect.isclass(hint) else Any]


def _names(classes: list[Any]) -> str:
    return " or ".join(kind.__name__ for kind in classes)
