"""The `relais_node` fixture, which starts a real node for each test."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import sys
import sysconfig
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from . import fixture_databases
from .app import CLIENTS, Relais
from .errors import RelaisError
from .settings import TEST_ADDR

# In seconds.
START_LIMIT = 60
STOP_LIMIT = 10

SETTINGS_VARIABLE = "DJANGO_SETTINGS_MODULE"
# The fixtures of pytest-django that give a test its databases.
DATABASE_FIXTURES = ("transactional_db", "db")

_settings_of_suite = pytest.StashKey[str | None]()


def pytest_collection_finish(session: pytest.Session) -> None:
    session.config.stash[_settings_of_suite] = os.environ.get(SETTINGS_VARIABLE)


def _find_program() -> str:
    # An editor often runs pytest without its virtual environment on the PATH. `pip install --target` has its own bin.
    folders = [sysconfig.get_path("scripts"), str(Path(__file__).parents[1] / "bin"), *os.get_exec_path()]
    named = os.environ.get("RELAIS_BIN")
    program = shutil.which(named or "relais", path=os.pathsep.join(folders))

    if program is None and named:
        pytest.fail(f"RELAIS_BIN is set to {named}, which is not an executable; correct or unset it", pytrace=False)
    if program is None:
        pytest.fail(
            "the relais executable was not found; install its wheel, or set RELAIS_BIN to its path", pytrace=False
        )
    return os.path.abspath(program)


def _free_address(kind: socket.SocketKind) -> str:
    with socket.socket(type=kind) as probe:
        probe.bind(("127.0.0.1", 0))
        return f"127.0.0.1:{probe.getsockname()[1]}"


def _stop(process: subprocess.Popen[bytes]) -> None:
    process.terminate()
    try:
        process.communicate(timeout=STOP_LIMIT)
    except subprocess.TimeoutExpired:
        process.kill()
        process.wait()


def _await_start(what: str, process: subprocess.Popen[bytes], is_ready: Callable[[], bool]) -> None:
    deadline = time.monotonic() + START_LIMIT
    while process.poll() is None and time.monotonic() < deadline:
        try:
            if is_ready():
                return
        except RelaisError:
            pass
        time.sleep(0.02)
    pytest.fail(f"{what} failed to start; see the captured output for details", pytrace=False)


class Node:
    """A test node listening on loopback. `addr` is its API address, and `client` is a client connected to it."""

    def __init__(self, folder: Path, cleanup: ExitStack, settings_of_suite: str | None = None) -> None:
        self.addr = _free_address(socket.SOCK_STREAM)
        self.client = Relais(self.addr)
        self._program = _find_program()
        self._cleanup = cleanup
        self._workers = 0
        self._settings_of_suite = settings_of_suite

        command = [self._program, "start", "--exit-with-stdin", "--name", "test", "--data-dir", str(folder / "data")]
        command += ["--http", self.addr, "--listen", _free_address(socket.SOCK_DGRAM), "--stop-timeout", "0s"]
        # A setting such as RELAIS_JOIN would make it a node of a real cluster.
        env = {name: value for name, value in os.environ.items() if not name.startswith("RELAIS_")}
        # Jobs get the Python of the tests.
        env["PATH"] = os.pathsep.join([sysconfig.get_path("scripts"), *os.get_exec_path()])
        process = subprocess.Popen(command, env=env, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
        cleanup.callback(_stop, process)

        probe = Relais(self.addr, retry_for=0).transport
        _await_start("the node", process, lambda: probe.send("GET", "cluster")["nodes"]["online"] == 1)

    def run(self, *arguments: str | os.PathLike[str], input: str = "") -> str:
        """Runs `relais` with these arguments and returns its output. A non-zero exit code fails the test."""
        # The application may have loaded another address from a .env file.
        env = {**os.environ, "RELAIS_ADDR": self.addr}
        ended = subprocess.run(
            [self._program, *arguments], input=input, env=env, capture_output=True, text=True, check=False
        )
        if ended.returncode != 0:
            command = " ".join(map(str, arguments))
            pytest.fail(f"`relais {command}` exited with code {ended.returncode}:\n{ended.stdout}{ended.stderr}")
        return ended.stdout

    def start_worker(self, app: str, *options: str, test_databases: bool = True) -> None:
        """Starts `relais-jobs worker` for MODULE:APP, and waits until it is polling for tasks.

        With Django, the worker can only use the test's databases. Pass `test_databases=False` to let it use the
        databases in its own settings.
        """
        env = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
        if test_databases and not self._has_own_settings():
            env[fixture_databases.VARIABLE] = fixture_databases.describe()

        self._workers += 1
        name = f"test-{self._workers}"
        command = [sys.executable, "-m", "relais_jobs", "worker", app, "--concurrency", "2", *options, "--name", name]
        process = subprocess.Popen(command, env=env)
        self._cleanup.callback(_stop, process)

        # If pytest is killed, this pipe closes.
        kill_at_end_of_input = ["sh", "-c", 'read -r _; kill -KILL "$0"', str(process.pid)]
        watcher = self._cleanup.enter_context(subprocess.Popen(kill_at_end_of_input, stdin=subprocess.PIPE))
        self._cleanup.callback(watcher.kill)

        def is_known() -> bool:
            return any(worker["name"] == name for worker in self.client.transport.send("GET", "workers")["workers"])

        _await_start(f"the worker for {app}", process, is_known)

    def _has_own_settings(self) -> bool:
        """Returns whether the test overrode the suite's Django settings module for its worker."""
        loaded = getattr(fixture_databases.loaded_settings(), "SETTINGS_MODULE", None)
        chosen = os.environ.get(SETTINGS_VARIABLE)
        return bool(chosen and self._settings_of_suite) and chosen not in (self._settings_of_suite, loaded)


def _disconnect_clients() -> None:
    for client in CLIENTS:
        vars(client).pop("transport", None)


@pytest.fixture
def relais_node(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Node]:
    """Starts a fresh Relais node. During the test, RELAIS_ADDR and all clients point to it."""
    # The databases must be ready before a worker starts, and may be emptied only after it has stopped.
    for name in DATABASE_FIXTURES:
        if name in request.fixturenames and request.config.pluginmanager.hasplugin("django"):
            request.getfixturevalue(name)

    with pytest.MonkeyPatch.context() as patch, ExitStack() as cleanup:
        patch.delenv("RELAIS_TOKEN", raising=False)
        patch.delenv(TEST_ADDR, raising=False)
        node = Node(tmp_path_factory.mktemp("relais"), cleanup, request.config.stash.get(_settings_of_suite, None))

        patch.setenv("RELAIS_ADDR", node.addr)
        patch.setenv(TEST_ADDR, node.addr)
        cleanup.callback(_disconnect_clients)
        for client in CLIENTS:
            patch.setitem(vars(client), "transport", node.client.transport)

        yield node
