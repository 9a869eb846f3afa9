"""Converts values such as UUIDs and dataclasses to plain JSON, and restores them using type annotations.

The JSON contains no class names, so only the task's own code determines which objects are created from it.
"""

from __future__ import annotations

import dataclasses
import functools
import inspect
import sys
import types
import typing
from collections.abc import Callable, Collection, Iterable, Mapping, MutableMapping, MutableSequence, Sequence
from contextvars import ContextVar
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID

from .lazy import is_lazy_text
from .values import DEPTH_MAX, Json, check, encode

# Restores a value from its JSON. None stands for a type that needs no reader.
Reader = Callable[[Any], Any]

_SCALARS: dict[object, Reader] = {
    UUID: UUID,
    Decimal: lambda number: Decimal(str(number)),
    date: date.fromisoformat,
    time: time.fromisoformat,
    # Python 3.10 does not read the Z.
    datetime: lambda text: datetime.fromisoformat(text.replace("Z", "+00:00")),
    timedelta: lambda seconds: timedelta(seconds=seconds),
}
# JSON holds each value of these types as it is.
_PLAIN = frozenset({str, int, bool, type(None)})
UNIONS = (typing.Union, types.UnionType)
LISTS = (list, Sequence, MutableSequence, Iterable, Collection)
_MAPS = (dict, Mapping, MutableMapping)
_WRONG_VALUE = (TypeError, ValueError, AttributeError, ArithmeticError)

# Whether a union refuses JSON that several of its classes could have written. Otherwise it takes the first of them.
_refuses_guesses = ContextVar("refuses_guesses", default=False)


class _Ambiguous(Exception):
    """Deliberately not in `_WRONG_VALUE`, so that an outer union doesn't move on to its next member."""


def _is_model(kind: object) -> bool:
    return isinstance(kind, type) and hasattr(kind, "model_validate_json")


def is_restored(kind: Any) -> bool:
    """Returns whether instances of this class are restored from JSON, as dataclasses are."""
    if typing.get_origin(kind) or not isinstance(kind, type):
        return False
    return not typing.is_typeddict(kind) and _class_reader(kind) is not None


def _fields(value: Any) -> Json:
    return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}


def to_json(value: Any, place: str, depth: int = 0) -> Any:
    """Converts a value to JSON. If any part isn't serializable, raises a TypeError that identifies it."""
    if type(value) in _PLAIN:
        return value
    if depth > DEPTH_MAX:
        check(value, place, depth)

    match value:
        case Enum():
            return to_json(value.value, place, depth + 1)
        case dict():
            value = {str(key) if is_lazy_text(key) else key: item for key, item in value.items()}
            check(dict.fromkeys(value), place)
            return {key: to_json(item, f"{place}[{key!r}]", depth + 1) for key, item in value.items()}
        case list() | tuple():
            return [to_json(item, f"{place}[{index}]", depth + 1) for index, item in enumerate(value)]
        case UUID() | Decimal():
            return str(value)
        case date() | time():
            return value.isoformat()
        case timedelta():
            return value.total_seconds()

    if is_lazy_text(value):
        return str(value)
    if dataclasses.is_dataclass(type(value)):
        return to_json(_fields(value), place, depth + 1)
    if _is_model(type(value)):
        value = _model_json(value)
    check(value, place)
    return value


def _model_json(model: Any) -> Any:
    """Omits unset fields, except those whose default would differ when restored, such as a random id."""
    dump = functools.partial(type(model).model_dump, mode="json", by_alias=True, round_trip=True)
    whole = dump(model)
    given = dump(model, exclude_unset=True)
    if given == whole:
        return whole

    try:
        again = dump(type(model).model_validate_json(encode(given)))
    except ValueError:
        return whole
    return _with_differences(given, whole, again)


def _with_differences(given: Any, whole: Any, again: Any) -> Any:
    """Returns `given`, extended with the values from `whole` wherever `whole` and `again` differ."""
    if whole == again:
        return given
    if not all(isinstance(part, dict) for part in (given, whole, again)):
        return whole

    changed = [name for name in whole if whole[name] != again.get(name)]
    return given | {name: _with_differences(given.get(name), whole[name], again.get(name)) for name in changed}


def check_arrival(sent: Any, restored: Any, place: str, *, may_be_json: bool = False) -> None:
    """Raises TypeError if the task would receive a different value than the caller sent.

    With `may_be_json`, a value may also arrive as raw JSON.
    """
    check_part = functools.partial(check_arrival, may_be_json=may_be_json)
    # A member of a `StrEnum` or an `IntEnum` equals its JSON, but is not a member of any other class.
    changes_class = isinstance(sent, Enum) and type(restored) not in (str, int, float)
    is_plain = sent is None or isinstance(sent, (str, int, float)) or is_lazy_text(sent)
    if sent is restored or (is_plain and not changes_class):
        return

    if isinstance(sent, dict):
        parts = _fields(restored) if dataclasses.is_dataclass(restored) else restored
        for key in sent.keys() & parts.keys() if isinstance(parts, dict) else ():
            check_part(sent[key], parts[key], f"{place}[{key!r}]")
    elif isinstance(sent, (list, tuple)):
        for index, item in enumerate(restored if isinstance(restored, (list, tuple)) else ()):
            check_part(sent[index], item, f"{place}[{index}]")
    elif may_be_json and isinstance(restored, (str, int, float, list, dict)) and not isinstance(restored, Enum):
        return
    elif type(restored) is not type(sent) and not (type(restored) in _SCALARS and isinstance(sent, type(restored))):
        raise TypeError(f"{place} has type {type(sent).__name__}, but would arrive as {_advice(restored)}")
    elif dataclasses.is_dataclass(sent):
        if to_json(sent, place) != to_json(restored, place) and sent != restored:
            raise TypeError(
                f"{place} would arrive with a different value after being rebuilt from its fields; pass plain values "
                "instead"
            )
        check_part(_fields(sent), _fields(restored), place)
    elif _is_model(type(sent)):
        for name, value in sent:
            if getattr(restored, name, None) != value:
                raise TypeError(
                    f"{place}.{name} would arrive with a different value, because its model changes it during "
                    "serialization"
                )


def _advice(restored: Any) -> str:
    name = type(restored).__name__
    if is_restored(type(restored)):
        return (
            f"{name}; annotate it with its actual type, and make sure that the classes in a union have different "
            "fields or values"
        )
    return (
        f"{name}; convert it first, or annotate it with its actual type and import that type outside `if TYPE_CHECKING`"
    )


def _resolve(annotation: object, module: str) -> Any:
    """Treats an annotation as `Any` if it uses names that are only defined for the type checker."""
    holder = types.SimpleNamespace(__annotations__={"value": annotation})
    try:
        return typing.get_type_hints(holder, vars(sys.modules[module]))["value"]
    except (NameError, KeyError, TypeError, AttributeError, SyntaxError):
        return Any


def _read(reader: Reader | None, value: Any) -> Any:
    return value if reader is None or value is None else reader(value)


def _reader(hint: Any) -> Reader | None:
    origin = typing.get_origin(hint)
    parts = typing.get_args(hint)
    if origin in UNIONS:
        return _union_reader(parts)
    if origin is tuple and Ellipsis not in parts:
        readers = [_reader(part) for part in parts]
        return (
            (lambda items: tuple(_read(*pair) for pair in zip(readers, items, strict=True))) if any(readers) else None
        )
    if origin in (tuple, *LISTS) and parts and (of_item := _reader(parts[0])):
        return lambda items: (tuple if origin is tuple else list)(_read(of_item, item) for item in _as_list(items))
    if origin in _MAPS and parts and (of_value := _reader(parts[-1])):
        return lambda items: {key: _read(of_value, value) for key, value in items.items()}

    if isinstance(hint, typing.NewType):
        return _reader(hint.__supertype__)
    if type(hint).__name__ == "TypeAliasType":
        # An alias can contain itself.
        return lambda value: _read(_reader(hint.__value__), value)
    kind = origin or hint
    return _class_reader(kind) if isinstance(kind, type) else None


def _as_list(value: object) -> list[Any]:
    if not isinstance(value, list):
        raise TypeError("expected a list")
    return value


def _class_reader(kind: Any) -> Reader | None:
    if issubclass(kind, Enum):
        return lambda value: kind(tuple(value) if isinstance(value, list) else value)
    if _is_model(kind):
        return lambda value: kind.model_validate_json(encode(value))
    if dataclasses.is_dataclass(kind):
        return functools.partial(_read_dataclass, kind)
    if typing.is_typeddict(kind):
        return functools.partial(_read_fields, kind)
    return _SCALARS.get(kind)


def _union_reader(choices: Sequence[Any]) -> Reader | None:
    readers = [reader for choice in choices if (reader := _reader(choice))]
    plain = [typing.get_origin(choice) or choice for choice in choices if not _reader(choice)]
    accepts_plain = any(kind is not type(None) for kind in plain)

    def read(value: Any) -> Any:
        # For Python's annotations, a whole number is also a float.
        if type(value) in plain or (type(value) is int and float in plain):
            return value

        errors = []
        for index, reader in enumerate(readers):
            try:
                restored = reader(value)
            except _WRONG_VALUE as error:
                errors.append(error)
                continue

            if _refuses_guesses.get():
                _check_rivals(value, restored, readers[index + 1 :])
            return restored

        if accepts_plain:
            return value
        raise errors[0]

    return read if readers else None


def _check_rivals(json: Any, restored: Any, rivals: list[Reader]) -> None:
    for reader in rivals:
        try:
            other = reader(json)
            could_be_meant = to_json(other, "") == json and other != restored
        except _WRONG_VALUE:
            continue
        if could_be_meant:
            raise _Ambiguous(f"{type(restored).__name__} or {type(other).__name__}")


@functools.cache
def _field_hints(kind: type) -> Json:
    return {
        name: _resolve(annotation, base.__module__)
        for base in reversed(kind.__mro__)
        for name, annotation in inspect.get_annotations(base).items()
    }


@functools.cache
def _field_readers(kind: type) -> dict[str, Reader | None]:
    return {name: _reader(hint) for name, hint in _field_hints(kind).items()}


def _read_fields(kind: Any, fields: Json) -> Json:
    return {name: _read(_field_readers(kind).get(name), value) for name, value in fields.items()}


def _read_dataclass(kind: Any, fields: Json) -> Any:
    given = _read_fields(kind, fields)
    later = {field.name for field in dataclasses.fields(kind) if not field.init}
    value = kind(**{name: item for name, item in given.items() if name not in later})
    for name in later & given.keys():
        object.__setattr__(value, name, given[name])
    return value


def _restore(reader: Reader | None, value: Any, place: str) -> Any:
    try:
        return _read(reader, value)
    except _WRONG_VALUE as error:
        raise TypeError(f"{place} doesn't match its type annotation: {error}") from error


def restore_without_guess(hint: Any, value: Any, place: str) -> Any:
    """Restores JSON that wasn't checked against this annotation at submit time."""
    token = _refuses_guesses.set(True)
    try:
        return _restore(_reader(hint), value, place)
    except _Ambiguous as choices:
        raise TypeError(
            f"{place} could be {choices}; add a return annotation to the previous task, and import that task in this "
            "worker"
        ) from None
    finally:
        _refuses_guesses.reset(token)


def _unwrapped(hint: Any) -> Any:
    if isinstance(hint, typing.NewType):
        return _unwrapped(hint.__supertype__)
    return _unwrapped(hint.__value__) if type(hint).__name__ == "TypeAliasType" else hint


def fits(value: Any, hint: Any) -> bool:
    """Returns whether the value and all of its parts match the annotation."""
    hint = _unwrapped(hint)
    kind = typing.get_origin(hint) or hint
    parts = typing.get_args(hint)

    if kind in UNIONS:
        return any(fits(value, choice) for choice in parts)
    if kind is typing.Literal:
        return any(type(choice) is type(value) and choice == value for choice in parts)
    if typing.is_typeddict(kind):
        hints = _field_hints(kind)
        return isinstance(value, dict) and all(fits(item, hints.get(name)) for name, item in value.items())

    if kind is tuple and parts and isinstance(value, tuple):
        expected = [parts[0]] * len(value) if Ellipsis in parts else parts
        return len(expected) == len(value) and all(map(fits, value, expected))
    if kind in LISTS and parts:
        return isinstance(value, list) and all(fits(item, parts[0]) for item in value)
    if kind in _MAPS and parts:
        return isinstance(value, dict) and all(fits(item, parts[-1]) for item in value.values())

    if is_restored(kind):
        # A datetime is a date for Python, but not for the task.
        return type(value) is kind or (isinstance(value, kind) and kind.__module__ != "datetime")
    return kind in (str, int, float, bool, type(None)) and type(value) is kind


def _check_dicts(sent: Any, restored: Any, hint: Any, place: str) -> None:
    """Raises TypeError if a dict would be restored as a class instance even though the annotation accepts dicts."""
    if _turns_dict_into_class(sent, restored) and fits(sent, hint):
        raise TypeError(
            f"{place} contains a dict that would arrive as a class instance; make sure that the union's types "
            "have different fields"
        )


def _turns_dict_into_class(sent: Any, restored: Any) -> bool:
    if isinstance(sent, dict):
        if not isinstance(restored, dict):
            return True
        return any(_turns_dict_into_class(item, restored.get(key, item)) for key, item in sent.items())

    are_lists = isinstance(sent, (list, tuple)) and isinstance(restored, (list, tuple))
    return are_lists and any(map(_turns_dict_into_class, sent, restored))


def _is_json(value: object) -> bool:
    try:
        check(value, "")
    except TypeError:
        return False
    return True


class Annotations:
    """Converts a function's arguments and result to and from JSON. Annotations are resolved on first use."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self._module = getattr(inspect.unwrap(function), "__module__", "")
        self._signature = inspect.signature(function)

    @functools.cached_property
    def _hints(self) -> Json:
        return {name: _resolve(one.annotation, self._module) for name, one in self._signature.parameters.items()}

    @functools.cached_property
    def _readers(self) -> dict[str, Reader]:
        return {name: reader for name, hint in self._hints.items() if (reader := _reader(hint))}

    @functools.cached_property
    def result_hint(self) -> Any:
        return _resolve(self._signature.return_annotation, self._module)

    @functools.cached_property
    def _result_reader(self) -> Reader | None:
        return _reader(self.result_hint)

    def dump(self, args: Sequence[Any], kwargs: Json) -> tuple[list[Any], Json]:
        """Returns the arguments as JSON. Raises TypeError if `restore` wouldn't reproduce them."""
        if not self._readers and _PLAIN.issuperset(map(type, (*args, *kwargs.values()))):
            return list(args), dict(kwargs)

        json_args = to_json(tuple(args), "args")
        json_kwargs = to_json(kwargs, "kwargs")

        restored_args, restored_kwargs = self.restore(json_args, json_kwargs)
        check_arrival(tuple(args), restored_args, "args")
        check_arrival(kwargs, restored_kwargs, "kwargs")

        positional = zip(self._positional_names(args, kwargs) if self._readers else (), args, restored_args, strict=False)
        named = zip(kwargs, kwargs.values(), restored_kwargs.values(), strict=True)
        for name, sent, restored in (*positional, *named):
            _check_dicts(sent, restored, self._hints.get(name), f"argument `{name}`")
        return json_args, json_kwargs

    def restore(self, args: Sequence[Any], kwargs: Json) -> tuple[list[Any], Json]:
        if not self._readers:
            return list(args), kwargs

        parameters = self._signature.parameters
        rest = next((name for name, one in parameters.items() if one.kind is one.VAR_KEYWORD), "")

        def restore(name: str, value: Any) -> Any:
            return _restore(self._readers.get(name if name in parameters else rest), value, f"argument `{name}`")

        names = self._positional_names(args, kwargs)
        positional = [restore(*pair) for pair in zip(names, args, strict=True)] if names else list(args)
        return positional, {name: restore(name, value) for name, value in kwargs.items()}

    def first_hint(self, args: Sequence[Any], kwargs: Json) -> Any:
        """Returns the annotation for the first of these arguments."""
        names = self._positional_names(args, kwargs)
        return self._hints[names[0]] if names else Any

    def _positional_names(self, args: Sequence[Any], kwargs: Json) -> list[str]:
        try:
            self._signature.bind(*args, **kwargs)
        except TypeError:
            # A decorator adds arguments of its own, so the positions are unknown.
            return []

        names = [name for name, one in self._signature.parameters.items() if one.kind <= one.VAR_POSITIONAL]
        return [names[min(index, len(names) - 1)] for index in range(len(args))]

    def dump_result(self, value: Any) -> Any:
        """Returns the result as JSON. Raises TypeError if `restore_result` wouldn't reproduce it."""
        if _is_json(value):
            json = value
            if self._result_reader is None:
                return json
            try:
                restored = self.restore_result(json)
            except Exception:  # noqa: BLE001 - this runs the constructors of the application
                # The job keeps its JSON, and only `result()` raises this.
                return json
        else:
            json = to_json(value, "the result")
            restored = self.restore_result(json)

        check_arrival(value, restored, "the result")
        _check_dicts(value, restored, self.result_hint, "the result")
        return json

    def loses_type_of(self, earlier: Annotations) -> bool:
        """Returns whether the first parameter lacks the annotation needed to restore the result of `earlier`."""
        first = next(iter(self._signature.parameters.values()), None)
        if first is None or earlier._result_reader is None:
            return False
        return _resolve(first.annotation, self._module) in (first.empty, Any, list)

    def restore_result(self, value: Any) -> Any:
        return _restore(self._result_reader, value, "the result")
