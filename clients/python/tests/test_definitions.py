"""Names, options, annotations and middleware. They need no cluster."""

import contextlib
import dataclasses
import enum
import functools
import importlib
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from typing import Annotated, NewType
from uuid import UUID, uuid4

import pydantic
import pytest

from relais_jobs import JobFailed, Middleware, Relais, chain
from relais_jobs.testing import local

ID = UUID(int=7)
DAY = date(2030, 2, 28)


class Size(enum.Enum):
    LARGE = 3


@dataclasses.dataclass(frozen=True)
class Box:
    size: Size
    inner: "list[Box]"


class Order(pydantic.BaseModel, strict=True):
    order_id: UUID = pydantic.Field(alias="orderId")
    password: pydantic.SecretStr | None = None


@dataclasses.dataclass
class Cents:
    amount: int

    def __post_init__(self):
        self.amount *= 100


@pytest.fixture
def app():
    app = Relais()
    with local(app):
        yield app


def echo_for(app, hint):
    @app.task
    def echo(value: hint, *more: hint, **named: hint) -> hint:
        assert all(other == value for other in [*more, *named.values()])
        print(repr(value))
        return value

    return echo


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (NewType("OrderId", UUID), ID),
        (Annotated[Decimal, "euros"], Decimal("0.10")),
        (date | datetime | None, datetime(2030, 1, 1, 2, 3, 4, 5, timezone.utc)),
        ("dict[str, list[date]]", {"days": [DAY]}),
        (tuple[time, timedelta, int], (time(1, 2), timedelta(milliseconds=1500), 3)),
        (Box, Box(Size.LARGE, [Box(Size.LARGE, [])])),
        (list[Order], [Order(orderId=ID)]),
        (Decimal | str, "007"),
        ("OnlyForTheTypeChecker", {"a": 1}),
    ],
)
def test_a_value_arrives_and_returns_as_it_was(app, hint, value):
    job = echo_for(app, hint).submit(value, value, value, other=value)
    assert job.result() == value
    assert job.output() == f"{value!r}\n"


@pytest.mark.parametrize(
    ("hint", "value", "said"),
    [
        (str, ID, "would arrive as str"),
        (Cents, Cents(2), "would arrive with a different value"),
        (dict, {"day": DAY}, r"\['day'\] has type date"),
        (date, datetime(2030, 1, 1, 12), "doesn't match its type annotation"),
        (Order, Order(orderId=ID, password=pydantic.SecretStr("x")), "password would arrive with a different value"),
    ],
)
def test_a_value_that_would_arrive_changed_is_refused(app, hint, value, said):
    with pytest.raises(TypeError, match=said):
        echo_for(app, hint).submit(value)

    @app.task
    def give() -> hint:
        return value

    with pytest.raises(JobFailed, match=f"InvalidResult.*{said}"):
        give.submit().result()


def test_the_unset_fields_of_a_model_stay_unset(app):
    class Change(pydantic.BaseModel):
        id: UUID = pydantic.Field(default_factory=uuid4)
        name: str | None = None
        mail: str | None = None

    change = Change(name="new")
    arrived = echo_for(app, Change).submit(change).result()
    assert arrived.model_dump(exclude_unset=True) == {"id": change.id, "name": "new"}


def test_a_chain_is_refused_if_a_result_would_lose_its_type(app):
    double = app.task(lambda amount: amount * 2)
    with pytest.raises(TypeError, match="raw JSON"):
        chain(echo_for(app, Decimal).bind(Decimal(1)), double.bind()).submit()


def test_a_wrong_argument_from_elsewhere_fails_without_a_retry(app):
    job = app.call(echo_for(app, UUID).name, ["seven"], retries=3)
    with pytest.raises(JobFailed, match="argument `value` doesn't match"):
        job.result()
    assert len(job.info()["attempts"]) == 1


def test_a_decorator_that_adds_an_argument_shifts_no_annotation(app):
    def note(session, order: UUID, text: str):
        return text

    task = app.task(functools.wraps(note)(lambda *args: note(None, *args)))
    assert task.submit(str(ID), "late").result() == "late"


def test_no_submit_runs_another_function_of_the_same_name(app, tmp_path, monkeypatch):
    def multiplier(factor):
        return app.task(lambda number: number * factor)

    multiplier(2)
    assert multiplier(2).submit(4).result() == 8
    with pytest.raises(ValueError, match="wrong one"):
        multiplier(3)

    (tmp_path / "twice.py").write_text("def work(): return 1\nfirst = work\ndef work(): return 2\n")
    monkeypatch.syspath_prepend(tmp_path)
    twice = importlib.import_module("twice")
    first, second = app.task(twice.first), app.task(twice.work)
    with pytest.raises(ValueError, match="a newer task is also named"):
        first.submit()
    app.task(importlib.reload(twice).work)
    assert second.submit().result() == 2


def test_options_add_to_those_of_the_decorator(app):
    task = app.task(labels={"team": "a"}, fields={"retry": {"on_lost": "fail"}})(lambda: None)
    job = task.options(labels={"shop": "b"}, fields={"retry": {"jitter": "none"}}).submit().info()
    assert (job["labels"], job["retry"]) == ({"team": "a", "shop": "b"}, {"on_lost": "fail", "jitter": "none"})
    assert task.submit().info()["labels"] == {"team": "a"}


def test_all_middleware_and_the_log_see_a_failure_that_one_swallows(app, caplog):
    seen = []

    class Swallowing(Middleware):
        @contextlib.contextmanager
        def run(self, job):
            try:
                yield
            except ZeroDivisionError as error:
                seen.append(job.will_retry(error))

    app.use(Swallowing())
    app.use(Swallowing())
    with pytest.raises(JobFailed, match="ZeroDivisionError"):
        app.task(retries=1)(lambda: 1 / 0).submit().result()
    assert seen == [True, True, False, False]
    assert [(record.levelname, record.exc_info[0]) for record in caplog.records] == [
        ("WARNING", ZeroDivisionError),
        ("ERROR", ZeroDivisionError),
    ]
