"""Sends requests to one node, and fails over to another if necessary. Safe to share between threads and forks."""

from __future__ import annotations

import contextlib
import functools
import json
import os
import ssl
import time
import weakref
from collections import defaultdict
from typing import Any, Protocol

from .connection import Connection, Response
from .errors import RelaisError, RequestRefused, Unreachable
from .gathering import Gatherer
from .proxy import Proxy, proxy_for
from .settings import Address, Settings
from .values import Json
from .waits import Waits

# All times are in seconds. A node holds a request for up to 3 s while there is no dispatcher.
CONNECT_LIMIT, ANSWER_LIMIT = 2.0, 6.0
# The pause after a round in which all nodes have failed, and the time until the nodes are listed again.
PAUSE, LEARN_EVERY = 0.1, 60.0
# A node closes a connection that is idle for 75 s.
IDLE_MAX = 50.0
TRY_AGAIN = (408, 502, 503, 504)


class Transport(Protocol):
    def send(
        self, method: str, path: str, body: bytes | None = None, *, key: str | None = None, wait: float = 0
    ) -> Any:
        """Returns the response as JSON or text. `wait` is how long the node may hold the request open."""


class ForeignAnswer(RelaisError):
    """The response didn't come from a Relais node. Either a proxy sent it, or the address is wrong."""


class ForeignRefusal(RequestRefused, ForeignAnswer):
    """An error response that didn't come from a Relais node."""


class _TryAgain(Exception):
    """This request failed, but a retry may succeed."""


class HttpTransport:
    def __init__(self, settings: Settings, retry_for: float) -> None:
        self.settings = settings
        self.retry_for = retry_for
        # NO_PROXY seldom lists the nodes that are learned later. If the given ones need no proxy, neither do they.
        self._uses_proxy = any(proxy_for(node) for node in settings.addresses)
        self.nodes = list(settings.addresses)
        self.current = self.nodes[0]
        self._learn_at = 0.0
        self._idle: defaultdict[tuple[int, Address], list[tuple[float, Connection]]] = defaultdict(list)
        # By process, because the callers that wait in a parent don't exist in its fork.
        self._gatherers: dict[int, Gatherer] = {}
        self._waits: dict[int, Waits] = {}
        # A node that does not know brief leases sends whole ones.
        self._headers = {"Content-Type": "application/json", "Prefer": "return=minimal, lease=brief"}
        if settings.token:
            self._headers["Authorization"] = f"Bearer {settings.token}"

    def send(
        self, method: str, path: str, body: bytes | None = None, *, key: str | None = None, wait: float = 0
    ) -> Any:
        deadline, failures = None, 0
        while True:
            try:
                return self.send_once(method, path, body, key=key, limit=wait + ANSWER_LIMIT)
            except Unreachable:
                deadline, failures = deadline or time.monotonic() + self.retry_for, failures + 1
                if failures % len(self.nodes) == 0:
                    if time.monotonic() >= deadline:
                        raise
                    time.sleep(PAUSE)

    @property
    def waits(self) -> Waits:
        pid = os.getpid()
        return self._waits.get(pid) or self._waits.setdefault(pid, Waits())

    def submit(self, job: bytes) -> Json:
        """Sends a job that has an idempotency key, batching it with jobs from other threads."""
        pid = os.getpid()
        gatherer = self._gatherers.get(pid)
        if gatherer is None:
            # A cycle would keep the connections of a dropped client open.
            transport = weakref.proxy(self)
            gatherer = Gatherer(
                lambda body: transport.send("POST", "jobs", body),
                lambda body: transport.send_once("POST", "jobs:batch", body, limit=ANSWER_LIMIT),
            )
            self._gatherers = {pid: gatherer}
        return gatherer.submit(job)

    def send_once(self, method: str, path: str, body: bytes | None, *, key: str | None = None, limit: float) -> Any:
        """Tries a single node. After a failure, the next request goes to a different node."""
        node = self.current
        try:
            answer, served_by = self._exchange(node, method, path, body, key, limit)
        except _TryAgain as failure:
            self._leave(node)
            raise Unreachable(f"{node} is unavailable: {failure}; {self._advice(node)}") from None
        except ForeignAnswer:
            self._leave(node)
            raise

        if time.monotonic() >= self._learn_at:
            self._learn_nodes(node, served_by)
        return answer

    def known_nodes(self) -> list[str]:
        """Returns addresses to pass to `adopt_nodes` in another process, starting with the current node."""
        return list(dict.fromkeys(map(str, [self.current, *self.nodes])))

    def adopt_nodes(self, addresses: list[str]) -> None:
        """Adds nodes that another process discovered, so that this process can connect if its own node is down."""
        learned = [Address.parse(address) for address in addresses]
        self.nodes = list(dict.fromkeys(self.settings.addresses + learned))
        self.current = learned[0]

    def _leave(self, node: Address) -> None:
        nodes = self.nodes
        if self.current == node:
            self.current = nodes[(nodes.index(node) + 1) % len(nodes) if node in nodes else 0]

    def _proxy(self, node: Address) -> Proxy | None:
        return proxy_for(node) if self._uses_proxy else None

    def _advice(self, node: Address) -> str:
        if proxy := self._proxy(node):
            return f"check the proxy {proxy}, or add {node.host} to NO_PROXY"
        return "check the address and that the cluster is running"

    def _exchange(
        self, node: Address, method: str, path: str, body: bytes | None, key: str | None, limit: float
    ) -> tuple[Any, str]:
        idle = self._idle[os.getpid(), node]
        headers = self._headers if key is None else {**self._headers, "Idempotency-Key": key}
        try:
            tls = self._tls if node.scheme == "https" else None
            connection = self._reuse(idle) or Connection(node, tls, CONNECT_LIMIT, self._proxy(node))
            response = connection.exchange(method, f"{node.prefix}/v1/{path}", headers, body or b"", limit)
        except OSError as error:
            while other := self._reuse(idle):
                other.close()
            if isinstance(error, ssl.SSLCertVerificationError) and node in self.settings.addresses:
                raise RelaisError(
                    f"the TLS certificate for {node} is not trusted: {error.verify_message}; run `relais login`, or "
                    "pass the CA certificate as `ca`"
                ) from None
            raise _TryAgain(str(error) or type(error).__name__) from None
        if connection.is_open:
            idle.append((time.monotonic(), connection))
        return self._read(node, response)

    def _read(self, node: Address, response: Response) -> tuple[Any, str]:
        status = response.status
        served_by = response.headers.get("relais-node")
        if served_by is None:
            if status in TRY_AGAIN:
                raise _TryAgain(f"a proxy returned HTTP {status}")
            if status >= 300:
                raise ForeignRefusal(status, {"detail": f"{node} returned HTTP {status}; {self._advice(node)}"})
            raise ForeignAnswer(f"{node} is not a Relais node; {self._advice(node)}")

        is_json = bool(response.body) and "json" in response.headers.get("content-type", "")
        if status >= 300:
            problem: Json = json.loads(response.body) if is_json else {"detail": f"{node} returned HTTP {status}"}
            if status in TRY_AGAIN:
                raise _TryAgain(problem.get("detail"))
            raise RequestRefused(status, problem)

        answer = json.loads(response.body.decode()) if is_json else response.body.decode(errors="replace")
        return answer, served_by

    @staticmethod
    def _reuse(idle: list[tuple[float, Connection]]) -> Connection | None:
        with contextlib.suppress(IndexError):
            since, connection = idle.pop()
            while time.monotonic() - since > IDLE_MAX:
                connection.close()
                since, connection = idle.pop()
            return connection
        return None

    @functools.cached_property
    def _tls(self) -> ssl.SSLContext:
        return self.settings.tls()

    def _learn_nodes(self, node: Address, served_by: str) -> None:
        self._learn_at = time.monotonic() + LEARN_EVERY
        # The request before has succeeded, so no failure of this one may reach its caller.
        with contextlib.suppress(_TryAgain, RelaisError):
            rows = self._exchange(node, "GET", "nodes?consistency=local", None, None, CONNECT_LIMIT)[0]["nodes"]
            found = {row["name"]: Address.parse(row[node.scheme]) for row in rows if row.get(node.scheme)}
            # Through a tunnel or a proxy, the loopback of the nodes is not that of this machine.
            is_beside = node.is_loopback and served_by in found and found[served_by].port == node.port
            others = [one for one in found.values() if one.scheme == node.scheme and (is_beside or not one.is_loopback)]
            self.nodes = list(dict.fromkeys(self.settings.addresses + others))
