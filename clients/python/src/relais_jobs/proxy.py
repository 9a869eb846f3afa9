"""Selects the proxy for a node, based on HTTPS_PROXY, HTTP_PROXY and NO_PROXY."""

from __future__ import annotations

import base64
import contextlib
import ipaddress
import os
from dataclasses import dataclass, field
from urllib.parse import unquote, urlsplit

from .errors import RelaisError
from .settings import Address


@dataclass(frozen=True)
class Proxy:
    host: str
    port: int
    headers: dict[str, str] = field(repr=False)

    def __str__(self) -> str:
        return f"{self.host}:{self.port}"


def proxy_for(node: Address) -> Proxy | None:
    name = f"{node.scheme.upper()}_PROXY"
    text = _variable(name)
    # The loopback of a proxy is not that of this machine.
    if not text or node.is_loopback:
        return None

    exceptions = _variable("NO_PROXY").lower().replace(",", " ").split()
    if any(_matches(node, pattern) for pattern in exceptions):
        return None

    try:
        return _parse(text)
    except ValueError:
        # The value may hold a password, so the message leaves it out.
        raise RelaisError(
            f"{name} must be a URL such as http://host:3128; correct it, or add {node.host} to NO_PROXY"
        ) from None


def _variable(name: str) -> str:
    if name.lower() in os.environ:
        return os.environ[name.lower()].strip()
    # Under CGI, any visitor can set this variable with the header `Proxy`.
    if name == "HTTP_PROXY" and "REQUEST_METHOD" in os.environ:
        return ""
    return os.environ.get(name, "").strip()


def _matches(node: Address, pattern: str) -> bool:
    host = pattern.removesuffix(f":{node.port}").strip("[]")
    with contextlib.suppress(ValueError):
        return ipaddress.ip_address(node.host) in ipaddress.ip_network(host, strict=False)
    return host == "*" or f".{node.host}".endswith("." + host.lstrip("*."))


def _parse(text: str) -> Proxy:
    url = urlsplit(text if "://" in text else f"http://{text}")
    if url.scheme != "http" or not url.hostname:
        raise ValueError

    headers = {}
    if url.username:
        login = unquote(f"{url.username}:{url.password or ''}")
        headers["Proxy-Authorization"] = "Basic " + base64.b64encode(login.encode()).decode()
    return Proxy(url.hostname, url.port or 80, headers)
