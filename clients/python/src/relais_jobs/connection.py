"""A single HTTP/1.1 connection to a node.

`http.client` parses response headers as an email message, which takes more CPU time than all the rest of a small task.
"""

from __future__ import annotations

import contextlib
import re
import socket
import ssl
from collections.abc import Mapping
from typing import NamedTuple

from .proxy import Proxy
from .settings import Address

LINE_BYTES_MAX, HEADERS_MAX = 64 << 10, 100
_STATUS_LINE = re.compile(r"HTTP/1\.([01]) ([1-5]\d\d)\b")


class Response(NamedTuple):
    status: int
    # The names are in lower case.
    headers: dict[str, str]
    body: bytes


class Connection:
    """Sends one request at a time. All network and server failures raise OSError."""

    def __init__(
        self, node: Address, tls: ssl.SSLContext | None, connect_limit: float, proxy: Proxy | None = None
    ) -> None:
        host = f"[{node.host}]" if ":" in node.host else node.host.encode("idna").decode()
        self._host = host if node.port == (443 if tls else 80) else f"{host}:{node.port}"
        # With TLS, the proxy only opens a tunnel, and sees no request.
        self._forwarder = None if tls else proxy

        peer = proxy or node
        self._socket = socket.create_connection((peer.host, peer.port), connect_limit)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._reader = self._socket.makefile("rb")
        if tls:
            if proxy:
                self._open_tunnel(proxy, f"{host}:{node.port}")
            self._reader.close()
            self._socket = tls.wrap_socket(self._socket, server_hostname=node.host)
            self._reader = self._socket.makefile("rb")
        self.is_open = True

    def _open_tunnel(self, proxy: Proxy, target: str) -> None:
        lines = [f"CONNECT {target} HTTP/1.1", f"Host: {target}"]
        lines += [f"{name}: {value}" for name, value in proxy.headers.items()]
        self._socket.sendall("\r\n".join([*lines, "", ""]).encode())

        if not (first := _STATUS_LINE.match(self._read_line())):
            raise ConnectionError("the response is not valid HTTP")
        if not first[2].startswith("2"):
            raise ConnectionError(f"the proxy returned HTTP {first[2]}")
        self._read_headers()

    def close(self) -> None:
        self.is_open = False
        self._reader.close()
        self._socket.close()

    def __del__(self) -> None:
        if hasattr(self, "_reader"):
            self.close()

    def exchange(self, method: str, target: str, headers: Mapping[str, str], body: bytes, limit: float) -> Response:
        """Sends a request and reads the response. Each read and write times out after `limit` seconds."""
        if self._forwarder:
            target = f"http://{self._host}{target}"
            headers = {**headers, **self._forwarder.headers}

        lines = [f"{method} {target} HTTP/1.1", f"Host: {self._host}", f"Content-Length: {len(body)}"]
        lines += [f"{name}: {value}" for name, value in headers.items()]
        for line in lines:
            if not (line.isascii() and line.isprintable()):
                raise ValueError(f"{line!r} can't be sent over HTTP; use printable ASCII characters")
        if self._socket.gettimeout() != limit:
            self._socket.settimeout(limit)
        try:
            # A server that refuses a long body may answer and close before it has read all of it.
            with contextlib.suppress(BrokenPipeError, ConnectionResetError, ssl.SSLEOFError):
                self._socket.sendall("\r\n".join([*lines, "", ""]).encode() + body)
            while (response := self._read_response()).status < 200:
                pass
        except BaseException:
            self.close()
            raise
        return response

    def _read_response(self) -> Response:
        if not (first := _STATUS_LINE.match(self._read_line())):
            raise ConnectionError("the response is not valid HTTP")
        status, headers = int(first[2]), self._read_headers()
        is_last = first[1] == "0" or "close" in headers.get("connection", "").lower()
        if status < 200 or status in (204, 304):
            body = b""
        elif "chunked" in headers.get("transfer-encoding", "").lower():
            body = self._read_chunks()
        elif "content-length" in headers:
            body = self._read_bytes(_size(headers["content-length"], 10))
        else:
            body, is_last = self._reader.read(), True
        if is_last and status >= 200:
            self.close()
        return Response(status, headers, body)

    def _read_headers(self) -> dict[str, str]:
        headers: dict[str, str] = {}
        for _ in range(HEADERS_MAX):
            name, colon, value = self._reader.readline(LINE_BYTES_MAX).decode("latin-1").partition(":")
            if name in ("\r\n", "\n") and not colon:
                return headers
            if not (value or name).endswith("\n"):
                raise ConnectionError("the response is incomplete")
            headers[name.lower()] = value.strip()
        raise ConnectionError(f"the response has more than {HEADERS_MAX} headers")

    def _read_chunks(self) -> bytes:
        chunks = []
        while size := _size(self._read_line().partition(";")[0], 16):
            chunks.append(self._read_bytes(size))
            self._read_line()
        self._read_headers()
        return b"".join(chunks)

    def _read_line(self) -> str:
        line = self._reader.readline(LINE_BYTES_MAX)
        if not line.endswith(b"\n"):
            raise ConnectionError("the response is incomplete")
        return line.decode("latin-1").rstrip("\r\n")

    def _read_bytes(self, count: int) -> bytes:
        if len(data := self._reader.read(count)) < count:
            raise ConnectionError("the response is incomplete")
        return data


def _size(text: str, base: int) -> int:
    with contextlib.suppress(ValueError):
        if 0 <= (size := int(text, base)) < 1 << 32:
            return size
    raise ConnectionError(f"the response has an invalid length: {text[:40]!r}")
