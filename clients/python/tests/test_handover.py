"""The types of the results that chains pass on. These tests need no cluster."""

import enum
from dataclasses import dataclass
from datetime import date, datetime
from decimal import Decimal
from typing import TypedDict

import pydantic
import pytest

from relais_jobs import JobFailed, Relais, chain, chord
from relais_jobs.testing import local


@dataclass
class Loan:
    book: str


@dataclass
class Return:
    book: str


class Wish(TypedDict):
    book: str


class Reader(pydantic.BaseModel):
    name: str


class Author(pydantic.BaseModel):
    name: str
    books: int


class Floor(int, enum.Enum):
    FIRST = 1


class Shelf(int, enum.Enum):
    FIRST = 1


@pytest.fixture
def app():
    app = Relais()
    with local(app):
        yield app


def giving(app, hint, value):
    @app.task(name=f"give-{len(app.tasks)}")
    def give(*_) -> hint:
        return value

    return give


def taking(app, hint):
    @app.task(name=f"take-{len(app.tasks)}")
    def take(value: hint) -> str:
        return repr(value)

    return take


@pytest.mark.parametrize(
    ("given", "value", "taken"),
    [
        (Return, Return("Emma"), Loan | Return),
        (dict[str, list[Return]], {"a": [Return("Emma")]}, dict[str, list[Loan | Return]]),
        (Author, Author(name="Jane", books=6), Reader | Author),
        (Shelf, Shelf.FIRST, Floor | Shelf),
        (date, date(2030, 1, 2), datetime | date),
        (Decimal, Decimal(7), str | Decimal),
        (Wish, {"book": "Emma"}, Loan | Wish),
        (int, 7, Decimal | float),
    ],
)
def test_a_result_keeps_its_type_in_a_union(app, given, value, taken):
    give = giving(app, given, value)
    assert chain(give.bind(), taking(app, taken).bind()).submit().result() == repr(value)

    take_all = taking(app, list[taken])
    assert chord([give.bind(), give.bind()], take_all.bind()).submit().result() == repr([value, value])
    assert chord(give.map([1]), take_all.bind()).submit().result() == repr([value])


def test_each_part_of_a_chord_keeps_its_own_type(app):
    events = [Return("Emma"), Loan("Emma")]
    calls = [giving(app, type(event), event).bind() for event in events]
    assert chord(calls, taking(app, list[Loan | Return]).bind()).submit().result() == repr(events)


def test_a_task_may_ask_for_json_or_build_a_class_from_it(app):
    assert chain(giving(app, Loan, Loan("a")).bind(), taking(app, dict).bind()).submit().result() == "{'book': 'a'}"
    assert chain(giving(app, dict, {"book": "a"}).bind(), taking(app, Loan).bind()).submit().result() == repr(Loan("a"))


def test_a_result_does_not_become_another_class(app):
    with pytest.raises(TypeError, match="accepts Loan, but the previous part of the chain returns Return"):
        chain(giving(app, Return, Return("Emma")).bind(), taking(app, Loan).bind()).submit()

    either = giving(app, Return | Loan, Return("Emma"))
    with pytest.raises(JobFailed, match="has type Return, but would arrive as Loan"):
        chain(either.bind(), taking(app, Loan).bind()).submit().result()


def test_a_worker_without_the_earlier_task_does_not_guess(app):
    give = giving(app, Return, Return("Emma"))
    earlier = give.submit()
    del app.tasks[give.name]

    assert chain(earlier, taking(app, Reader | Return).bind()).submit().result() == repr(Return("Emma"))
    with pytest.raises(JobFailed, match="could be Loan or Return"):
        chain(earlier, taking(app, Loan | Return).bind()).submit().result()


@pytest.mark.parametrize(
    ("hint", "value"),
    [(Loan | Return, Return("Emma")), (list[Floor | Shelf], [Shelf.FIRST]), (Loan | Wish, {"book": "Emma"})],
)
def test_a_union_that_would_change_a_value_is_refused(app, hint, value):
    take = taking(app, hint)
    for submit in (lambda: take.submit(value), lambda: take.submit(value=value), lambda: take.map([value])):
        with pytest.raises(TypeError, match="would arrive as"):
            submit()

    with pytest.raises(JobFailed, match=r"InvalidResult.*would arrive as"):
        giving(app, hint, value).submit().result()
