"""Parses an application's broker URL, which specifies the cluster's nodes and the application's namespace.

    relais://10.0.0.1:7700,10.0.0.2:7700/staging      relaiss://… uses HTTPS

The old broker's URL can stay in the settings. Its database number or virtual host then becomes the namespace.
"""

from __future__ import annotations

import functools
import re
from typing import NamedTuple
from urllib.parse import parse_qs, unquote

from ..app import DEFAULT_NAMESPACE
from ..errors import RelaisError
from ..settings import DEFAULT_PORT

NAMESPACE_CHARS_MAX = 200
SCHEMES = {"relais": "http", "relaiss": "https"}
# Redis uses database 0, and RabbitMQ the virtual host `/`, unless the URL names another.
OLD_DEFAULTS = ("", "0", "/")

_URL = re.compile(r"(?P<scheme>[^:]*)://(?P<user>.*@)?(?P<hosts>[^/?]*)/?(?P<path>[^?]*)\??(?P<query>.*)", re.DOTALL)


class BrokerUrl(NamedTuple):
    scheme: str = ""
    # If there are none, the client finds the cluster like any other.
    addresses: tuple[str, ...] = ()
    namespace: str = DEFAULT_NAMESPACE

    @property
    def is_for_tests(self) -> bool:
        return self.scheme == "memory"


def read(setting: str | list[str] | tuple[str, ...] | None) -> BrokerUrl:
    """Like Celery, this accepts several URLs in a list or separated by semicolons."""
    return _read(setting if isinstance(setting, str) else ";".join(setting or ()))


@functools.lru_cache
def _read(text: str) -> BrokerUrl:
    urls = [_read_one(match) for part in text.split(";") if (match := _URL.fullmatch(part.strip()))]
    if not urls:
        return BrokerUrl()

    # Sentinel URLs often name the database only once.
    namespaces = {url.namespace for url in urls} - {DEFAULT_NAMESPACE}
    if len(namespaces) > 1:
        raise RelaisError(
            f"the URLs in broker_url specify different namespaces ({', '.join(sorted(namespaces))}); use the same one "
            "in all of them"
        )
    addresses = tuple(address for url in urls for address in url.addresses)
    return BrokerUrl(urls[0].scheme, addresses, next(iter(namespaces), DEFAULT_NAMESPACE))


def _read_one(url: re.Match[str]) -> BrokerUrl:
    scheme = url["scheme"].lower()
    path = unquote(url["path"].rstrip("/"))
    if len(path) > NAMESPACE_CHARS_MAX or not path.isprintable():
        raise RelaisError(
            f"the path in broker_url is the namespace, which is limited to {NAMESPACE_CHARS_MAX} printable characters"
        )

    if scheme not in SCHEMES:
        query = parse_qs(url["query"])
        database = next(iter(query.get("virtual_host") or query.get("db") or [path]))
        return BrokerUrl(scheme, (), DEFAULT_NAMESPACE if database in OLD_DEFAULTS else database)

    if url["user"] or url["query"]:
        raise RelaisError(
            f"a {scheme}:// URL can only contain nodes and a namespace; put the token in RELAIS_TOKEN, and other "
            "options in broker_transport_options"
        )
    hosts = [host.strip() for host in url["hosts"].split(",") if host.strip()]
    with_ports = [host if re.search(r":\d+$", host) else f"{host}:{DEFAULT_PORT}" for host in hosts]
    return BrokerUrl(scheme, tuple(f"{SCHEMES[scheme]}://{host}" for host in with_ports), path or DEFAULT_NAMESPACE)
