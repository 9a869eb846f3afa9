"""The forms in which nodes and proxies answer."""

import socket

import pytest

from relais_jobs.connection import Connection
from relais_jobs.settings import Address


def exchange(answer, headers=None):
    """Returns the response of a server that sends `answer` and ends, and whether the connection counts as open."""
    with socket.create_server(("127.0.0.1", 0)) as server:
        connection = Connection(Address("http", *server.getsockname(), ""), None, 60)
        with server.accept()[0] as accepted:
            accepted.sendall(answer)
            accepted.shutdown(socket.SHUT_WR)
            return connection.exchange("POST", "/v1/jobs", headers or {}, b"{}", 60), connection.is_open


@pytest.mark.parametrize(
    ("answer", "stays_open"),
    [
        (b"HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello", True),
        (b"HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 200\r\ncontent-length:5\r\n\r\nhello", True),
        (b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2;a=b\r\nhe\r\n3\r\nllo\r\n0\r\nA: b\r\n\r\n", True),
        (b"HTTP/1.1 200 OK\r\nConnection: Close\r\nContent-Length: 5\r\n\r\nhello", False),
        (b"HTTP/1.0 200 OK\r\n\r\nhello", False),
    ],
)
def test_each_form_of_a_body_is_read(answer, stays_open):
    response, is_open = exchange(answer)
    assert (response.status, response.body, is_open) == (200, b"hello", stays_open)


@pytest.mark.parametrize(
    "answer",
    [
        b"",
        b"SSH-2.0-OpenSSH\r\n",
        b"HTTP/1.1 200 OK\r\nContent-Le",
        b"HTTP/1.1 200 OK\r\nContent-Length: 6\r\n\r\nhello",
        b"HTTP/1.1 200 OK\r\nContent-Length: -1\r\n\r\nhello",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n5\r\nhello\r\n",
    ],
)
def test_an_answer_that_is_cut_off_or_wrong_is_an_error(answer):
    with pytest.raises(ConnectionError):
        exchange(answer)


def test_a_value_cannot_add_a_header():
    with pytest.raises(ValueError, match="printable ASCII"):
        exchange(b"", {"Idempotency-Key": "a\r\nAuthorization: b"})
