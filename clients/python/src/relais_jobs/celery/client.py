"""The cluster connection that the transport, the backend and the worker share within a process."""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterator, Mapping
from typing import Any
from urllib.parse import quote

from ..app import CELERY_NAMESPACE_LABEL, Relais
from ..errors import RelaisError
from ..settings import has_test_node
from ..transport import HttpTransport
from ..values import Json
from . import broker_url
from .broker_url import BrokerUrl

# These keys of `broker_transport_options` are arguments of the client.
CLIENT_OPTIONS = ("addr", "token", "ca", "retry_for")
PAGE_JOBS = 500
# Results are looked up by this label, which the jobs of every version have.
NAMESPACE_LABEL = CELERY_NAMESPACE_LABEL


class Client(Relais):
    """A client scoped to one namespace."""

    def __init__(self, url: BrokerUrl, options: Json) -> None:
        arguments: Json = {"addr": url.addresses or None, **options}
        super().__init__(namespace=url.namespace, **arguments)
        self.url = url
        if url.is_for_tests:
            self.connect = functools.partial(_connect_in_tests, self.connect)

    def owns(self, job: Json) -> bool:
        """Returns whether the job is in this namespace, or has none (as with older versions and other clients)."""
        return namespace_of(job) in (None, self.namespace)


def namespace_of(job: Json) -> str | None:
    namespace: str | None = (job.get("labels") or {}).get(NAMESPACE_LABEL)
    return namespace


def _connect_in_tests(connect: Callable[[], HttpTransport]) -> HttpTransport:
    """Refuses to connect without a test node, because the default address may be a production cluster."""
    if not has_test_node():
        raise RelaisError(
            "broker_url is memory://, so this application isn't allowed to connect to a cluster; in tests, set "
            'result_backend to "cache+memory://" or use the relais_node fixture'
        )
    return connect()


_clients: dict[tuple[BrokerUrl, str], Client] = {}


def client_for(options: Mapping[str, Any] | None, url: str | list[str] | None = None) -> Client:
    own = {name: options[name] for name in CLIENT_OPTIONS if options and name in options}
    key = broker_url.read(url), repr(own)
    if key not in _clients:
        _clients.setdefault(key, Client(key[0], own))
    return _clients[key]


def client_of(app: Any) -> Client:
    return client_for(app.conf.broker_transport_options, app.conf.broker_write_url)


def label_filter(key: str, value: str) -> str:
    return f"label={quote(f'{key}={value}', safe='')}"


def list_jobs(client: Relais, query: str) -> Iterator[Json]:
    """Yields all matching jobs, newest first."""
    cursor = ""
    while True:
        page = client.transport.send("GET", f"jobs?{query}&limit={PAGE_JOBS}{cursor}")
        yield from page["jobs"]
        if page["next_cursor"] is None:
            return
        cursor = f"&cursor={quote(page['next_cursor'])}"
