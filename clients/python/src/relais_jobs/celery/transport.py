"""The kombu transport. It only publishes jobs; the Relais worker consumes them."""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from typing import Any, NoReturn
from urllib.parse import quote

from amqp.protocol import queue_declare_ok_t
from celery import current_app
from kombu.exceptions import OperationalError
from kombu.serialization import dumps, loads
from kombu.transport import base, memory
from kombu.utils.functional import maybe_list

from ..errors import Unreachable
from ..settings import has_test_node
from ..values import Json, encode
from . import broker_url, publishing, routing
from .client import NAMESPACE_LABEL, client_for, label_filter
from .inspection import Inspection
from .messages import Message
from .task_states import WAITING

CONTROL_SUFFIX = ".pidbox"
# These properties are for a broker. All others, including extra options of `apply_async`, reach the task's request.
BROKER_PROPERTIES = ("correlation_id", "reply_to", "delivery_mode", "expiration", "priority")
NO_CONSUMER = "Relais has its own worker; run `relais-jobs worker --celery MODULE:APP` instead of `celery worker`"

# Celery sends a command over one connection, and reads the answers from another.
_replies: ContextVar[list[Json]] = ContextVar("replies")


def _urls_of(connection: Any) -> list[str]:
    """Returns the connection's URLs. If there are several, kombu stores them in `alt`."""
    return list(connection.alt or [connection.hostname or ""])


class Connection:
    def __init__(self, client: Any) -> None:
        self.client = client
        self.relais = client_for(client.transport_options, _urls_of(client))
        self.zero_is_highest = routing.zero_is_highest(client.hostname, client.transport_options)
        # It takes the answers to a command of `app.control`.
        self.on_reply: Callable[[Any], object] | None = None


class Channel(base.StdChannel):
    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.relais = connection.relais
        self.no_ack_consumers: set[str] = set()

    def prepare_message(
        self, body: Any, priority: int | None, content_type: str, content_encoding: str, headers: Json, properties: Json
    ) -> Message:
        job_priority = routing.job_priority(priority, is_reversed=self.connection.zero_is_highest)
        kept = {name: value for name, value in properties.items() if name not in BROKER_PROPERTIES}
        return Message(body, content_type, content_encoding, headers, "", priority, job_priority, kept)

    def basic_publish(self, message: Message, exchange: str, routing_key: str, **_: Any) -> None:
        try:
            if "task" in message.headers and "id" in message.headers:
                message.queue = routing.queue_for(exchange, routing_key)
                publishing.publish(self.relais, message)
            elif exchange.endswith(CONTROL_SUFFIX):
                self._obey(loads(message.body, message.content_type, message.content_encoding))
            elif exchange != current_app.conf.event_exchange:
                raise NotImplementedError(
                    "Relais only supports task messages in protocol 2; remove the `task_protocol` setting, and use a "
                    "separate connection for custom messages"
                )
        except Unreachable as error:
            # The client has repeated the request with one key. A repetition by kombu could run the task twice.
            raise OperationalError(str(error)) from error

    def _obey(self, command: Json) -> None:
        method, arguments = command["method"], command["arguments"]
        inspection = Inspection(current_app, self.relais, command)
        if method == "revoke":
            for task_id in maybe_list(arguments["task_id"]) or ():
                publishing.revoke(self.relais, str(task_id), terminate=bool(arguments.get("terminate")))
            if command.get("ticket"):
                reply = {"ok": f"tasks {arguments['task_id']} flagged as revoked"}
                _replies.set([{name: reply} for name in inspection.workers()])
        elif answer := inspection.answer_for(method):
            _replies.set([{name: answer(name, worker)} for name, worker in inspection.workers().items()])
        else:
            raise NotImplementedError(
                f"Relais doesn't support the remote control command `{method}`; use `relais workers`, `relais jobs`, "
                "`relais queues` or the HTTP API instead"
            )

    def _waiting_in(self, queue: str) -> str:
        namespace = label_filter(NAMESPACE_LABEL, self.relais.namespace)
        return f"queue={quote(routing.plain_name(queue))}&{namespace}&state={WAITING}"

    def queue_declare(self, queue: str = "", passive: bool = False, **_: Any) -> Any:
        """Returns the queue's length if `passive` is set, because applications use this call to count messages."""
        count = self.relais.transport.send("GET", f"jobs:count?{self._waiting_in(queue)}")["total"] if passive else 0
        return queue_declare_ok_t(queue, count, 0)

    def queue_purge(self, queue: str, **_: Any) -> int:
        reason = encode({"reason": "purged"})
        answer = self.relais.transport.send("POST", f"jobs:cancel?{self._waiting_in(queue)}", reason)
        return int(answer["changed"])

    def basic_consume(self, queue: str, callback: Callable[[Any], object], **_: Any) -> None:
        if not queue.endswith(CONTROL_SUFFIX) or ".reply." not in queue:
            raise NotImplementedError(NO_CONSUMER)
        self.connection.on_reply = callback

    def basic_get(self, *_: Any, **__: Any) -> NoReturn:
        raise NotImplementedError(NO_CONSUMER)

    def do_nothing(self, *_: Any, **__: Any) -> None:
        """Does nothing, because queues are created on first use and the application tracks its own bindings."""

    exchange_declare = queue_bind = basic_qos = basic_cancel = close = do_nothing


class Transport(base.Transport):
    driver_type = driver_name = "relais"
    can_parse_url = True

    def __new__(cls, client: Any, **options: Any) -> Any:
        # Test settings usually override only the URL. They expect that nothing leaves the process.
        if broker_url.read(_urls_of(client)).is_for_tests and not has_test_node():
            return memory.Transport(client, **options)
        return super().__new__(cls)

    def establish_connection(self) -> Connection:
        return Connection(self.client)

    def create_channel(self, connection: Connection) -> Channel:
        return Channel(connection)

    def close_connection(self, connection: Connection) -> None:
        """Does nothing, because the whole process shares the cluster client."""

    def close_channel(self, channel: Channel) -> None:
        """Does nothing, because a channel holds no resources."""

    def drain_events(self, connection: Connection, **_: Any) -> None:
        replies = _replies.get([])
        if not (replies and connection.on_reply):
            raise TimeoutError
        # An application may accept nothing but its own serializer, which Celery's workers reply in, too.
        content_type, encoding, body = dumps(replies.pop(), serializer=current_app.conf.task_serializer)
        connection.on_reply(base.Message(body, None, content_type, encoding))

    def as_uri(self, uri: str, include_password: bool = False, mask: str = "**") -> str:
        return "relais://"
