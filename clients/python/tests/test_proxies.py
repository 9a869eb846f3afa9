"""Clients and workers behind a proxy."""

import contextlib
import http.client
import os
import select
import socket
import ssl
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from conftest import IS_LONG, until
from shop import add, count, hang

from relais_jobs import JobFailed, Relais, RelaisError
from relais_jobs.connection import Connection
from relais_jobs.proxy import Proxy, proxy_for
from relais_jobs.settings import Address


class Handler(BaseHTTPRequestHandler):
    """Passes everything to the test's node. Like many proxies, it does not notice that a client has gone."""

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.server.seen.append((self.path, self.headers["Proxy-Authorization"]))
        if len(body) > self.server.bytes_max:
            return self.answer(413)
        with contextlib.suppress(IndexError):
            return self.answer(self.server.statuses.pop())

        with contextlib.closing(http.client.HTTPConnection(*self.server.node)) as node:
            headers = {"Content-Type": "application/json"}
            if key := self.headers["Idempotency-Key"]:
                headers["Idempotency-Key"] = key
            node.request(self.command, self.path[self.path.index("/v1") :], body, headers)
            response = node.getresponse()
            kept = [(name, response.headers[name]) for name in ("Content-Type", "Relais-Node")]
            content = response.read()
            if self.server.loses_a_lease and b'"lease_id"' in content:
                self.server.loses_a_lease = False
                return self.answer(502)
            return self.answer(response.status, kept, content)

    do_GET = do_POST

    def do_CONNECT(self):
        self.server.seen.append((self.path, self.headers["Proxy-Authorization"]))
        with socket.create_connection(self.server.node) as node, contextlib.suppress(OSError):
            self.answer(200)
            other = {node: self.connection, self.connection: node}
            while True:
                source = select.select(list(other), [], [])[0][0]
                if not (data := source.recv(1 << 16)):
                    return
                other[source].sendall(data)

    def answer(self, status, headers=(), body=b""):
        with contextlib.suppress(OSError):
            self.send_response_only(status)
            for name, value in headers:
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(body)


@pytest.fixture(autouse=True)
def no_proxy_of_the_machine(monkeypatch):
    for name in list(os.environ):
        if name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)


@pytest.fixture
def proxy(cluster):
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        # Its end waits for open requests, which could otherwise lease the jobs of the next test.
        server.daemon_threads = False
        server.node = (cluster.hosts["n1"], 7790)
        server.address = f"127.0.0.1:{server.server_port}"
        server.seen = []
        server.statuses = []
        server.loses_a_lease = False
        server.bytes_max = 1 << 30
        threading.Thread(target=server.serve_forever, args=(0.02,)).start()
        yield server
        server.shutdown()


def test_no_answer_of_a_proxy_ends_a_worker(cluster, proxy, worker):
    proxy.statuses = [404]
    worker("shop:app", "--concurrency", "1", "--lease", "120", RELAIS_ADDR=proxy.address)
    job = hang.submit("gate")
    until("progress", lambda: job.info()["progress"])

    proxy.statuses = [200, 302, 400, 401, 403, 413, 429]
    (cluster.folder / "gate").touch()
    assert job.result(90) == "done"


def test_a_lost_answer_loses_no_job(proxy, worker):
    proxy.loses_a_lease = True
    job = add.options(at_most_once=True).submit(2)
    worker("shop:app", "--concurrency", "1", RELAIS_ADDR=proxy.address)
    assert job.result(90) == 2
    assert not proxy.loses_a_lease


def test_reports_shrink_to_the_limit_of_a_proxy(proxy, worker):
    proxy.bytes_max = 16_000
    worker("shop:app", "--concurrency", "1", RELAIS_ADDR=proxy.address)
    job = count.submit(20_000)
    job.result(90)
    assert job.output().split() == [str(line) for line in range(20_000)]

    if IS_LONG:
        with pytest.raises(JobFailed, match="a proxy rejected the task's result"):
            add.submit("a" * 30_000, "b").result(90)


def test_a_stopped_worker_leaves_no_request_for_jobs_behind(proxy, worker):
    process = worker("shop:app", "--concurrency", "1", RELAIS_ADDR=proxy.address)
    add.submit(1).result(90)
    process.terminate()
    assert process.wait(90) == 0

    job = add.options(at_most_once=True).submit(2)
    worker("shop:app", "--concurrency", "1")
    assert job.result(90) == 2


def test_a_client_uses_http_proxy(proxy, monkeypatch):
    monkeypatch.setenv("HTTP_PROXY", f"http://ann:a%40b@{proxy.address}")
    Relais("http://relais.invalid:7700").command(["true"]).result(90)
    assert proxy.seen[0] == ("http://relais.invalid:7700/v1/jobs", "Basic YW5uOmFAYg==")


def test_tls_goes_through_a_tunnel(cluster, proxy):
    tls = ssl.create_default_context(cadata=cluster.relais("cluster", "ca"))
    through = Proxy("127.0.0.1", proxy.server_port, {"Proxy-Authorization": "Basic a"})
    with contextlib.closing(Connection(Address("https", *proxy.node, ""), tls, 90, through)) as connection:
        assert connection.exchange("GET", "/v1/cluster", {}, b"", 90).headers["relais-node"] == "n1"
    assert proxy.seen == [(cluster.addresses[0], "Basic a")]


def test_only_this_machine_gets_plain_http_by_default():
    texts = ["127.0.0.1:7700", "localhost", "[::1]:7700", "http://jobs.invalid", "jobs.invalid", "203.0.113.9:7700"]
    assert [Address.parse(text).scheme for text in texts] == ["http"] * 4 + ["https"] * 2


@pytest.mark.parametrize(
    ("address", "no_proxy", "is_direct"),
    [
        ("https://jobs.corp.invalid", "", False),
        ("https://jobs.corp.invalid", "orp.invalid,jobs.corp.invalid:80", False),
        ("https://jobs.corp.invalid", "other, .CORP.invalid", True),
        ("https://jobs.corp.invalid", "jobs.corp.invalid:443", True),
        ("https://jobs.corp.invalid", "*", True),
        ("http://jobs.corp.invalid", "", True),
        ("https://192.0.2.5", "192.0.2.0/24", True),
        ("https://[2001:db8::1]", "192.0.2.0/24", False),
        ("https://localhost", "", True),
    ],
)
def test_the_variables_choose_the_proxy(monkeypatch, address, no_proxy, is_direct):
    monkeypatch.setenv("HTTPS_PROXY", "proxy.invalid:3128")
    monkeypatch.setenv("no_proxy", no_proxy)
    assert (proxy_for(Address.parse(address)) is None) == is_direct


def test_a_wrong_proxy_is_named_without_its_password(monkeypatch):
    monkeypatch.setenv("HTTPS_PROXY", "socks5://ann:hidden@proxy.invalid")
    with pytest.raises(RelaisError, match="HTTPS_PROXY must be a URL") as raised:
        proxy_for(Address.parse("https://relais.invalid"))
    assert "hidden" not in str(raised.value)
