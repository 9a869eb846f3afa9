"""Locates the cluster as the CLI does: from arguments, environment variables or the context saved by `relais login`."""

from __future__ import annotations

import ipaddress
import json
import os
import socket
import ssl
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import urlsplit

from .errors import RelaisError
from .values import Json

DEFAULT_PORT = 7700
# The fixture `relais_node` sets this variable. It wins over all other addresses, also in child processes.
TEST_ADDR = "RELAIS_TEST_ADDR"


def has_test_node() -> bool:
    return bool(os.environ.get(TEST_ADDR))


@dataclass(frozen=True)
class Address:
    scheme: str
    host: str
    port: int
    # The path before /v1, behind a proxy.
    prefix: str

    @classmethod
    def parse(cls, text: str) -> Address:
        """Without a scheme, the address uses HTTPS unless its host is this machine."""
        try:
            url = urlsplit(text.strip() if "://" in text else f"http://{text.strip()}")
            if url.scheme not in ("http", "https") or not url.hostname or url.username or " " in url.netloc:
                raise ValueError
            usual = DEFAULT_PORT if "://" not in text else 443 if url.scheme == "https" else 80
            scheme = url.scheme if "://" in text or _is_this_machine(url.hostname) else "https"
            return cls(scheme, url.hostname, url.port or usual, url.path.rstrip("/"))
        except ValueError:
            raise RelaisError(
                f"{text!r} is not a valid address; use a format such as 10.0.0.5:7700 or https://host:7700"
            ) from None

    @property
    def is_loopback(self) -> bool:
        return self.host in ("localhost", "::1") or self.host.startswith("127.")

    def __str__(self) -> str:
        return f"{self.scheme}://{self.host}:{self.port}{self.prefix}"


@dataclass(frozen=True)
class Settings:
    addresses: list[Address]
    token: str | None = field(repr=False)
    # The certificate authority (PEM), if it is not one that this machine trusts.
    authority: str | None

    @classmethod
    def find(cls, addr: str | Sequence[str] | None, token: str | None, ca: str | os.PathLike[str] | None) -> Settings:
        if test_node := os.environ.get(TEST_ADDR):
            return cls([Address.parse(test_node)], token or None, None)

        named = "" if addr else os.environ.get("RELAIS_CONTEXT", "").strip()
        addr = addr or os.environ.get("RELAIS_ADDR", "").strip()
        if named and addr:
            raise RelaisError("both RELAIS_CONTEXT and RELAIS_ADDR are set; unset one of them")
        # With another address, the context does not count, so its token goes to no other server.
        context = {} if addr else _context_in_use(named)
        if named:
            if not context:
                raise RelaisError(f"RELAIS_CONTEXT is `{named}`, but there is no such context; see `relais context list`")
            token = token or context.get("token")
        # `relais login` stores every HTTPS address with its scheme.
        stored = [text if "://" in text else f"http://{text}" for text in context.get("addr", [])]
        addr = addr or stored or f"127.0.0.1:{DEFAULT_PORT}"
        texts = [text for text in addr.split(",") if text.strip()] or [addr] if isinstance(addr, str) else addr
        token = (token or os.environ.get("RELAIS_TOKEN", "").strip() or context.get("token") or "").strip()
        if not (token.isascii() and token.isprintable()):
            raise RelaisError("the API token contains invalid characters; copy it again")
        authority = Path(ca).read_text("utf-8-sig") if ca else context.get("ca")
        return cls([Address.parse(text) for text in texts], token or None, authority)

    def tls(self) -> ssl.SSLContext:
        return ssl.create_default_context(cadata=self.authority)


def _is_this_machine(host: str) -> bool:
    try:
        ip = ipaddress.ip_address(host)
        if ip.is_loopback or ip.is_unspecified:
            return True
        # Connecting a UDP socket sends nothing. It only chooses the source address, which equals a local destination.
        with socket.socket(socket.AF_INET if ip.version == 4 else socket.AF_INET6, socket.SOCK_DGRAM) as probe:
            probe.connect((host, 1))
            return ipaddress.ip_address(probe.getsockname()[0]) == ip
    except (ValueError, OSError):
        return host == "localhost"


def _context_in_use(named: str) -> Json:
    folder = os.environ.get("XDG_CONFIG_HOME", "")
    file = Path(folder if os.path.isabs(folder) else os.path.expanduser("~/.config")) / "relais/contexts.json"
    try:
        stored = json.loads(file.read_bytes())
        return dict(stored["contexts"].get(named or stored["in_use"], {}))
    except FileNotFoundError:
        return {}
    except (OSError, ValueError, KeyError, TypeError) as error:
        raise RelaisError(f"can't read {file}: {error}; run `relais login` again, or set RELAIS_ADDR") from None
