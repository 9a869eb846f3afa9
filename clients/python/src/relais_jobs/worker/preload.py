"""Forks task processes from a process that has already imported the app, so that the import happens only once.

    worker ─► anchor ─► template ─► keeper ─► child

A running worker has threads, and a fork would inherit their locks. The worker therefore forks the template before it
starts any threads, and the template forks each keeper on request. Each keeper reports its pid and exit code over its
own socket, so running tasks don't depend on the template.

The anchor only waits. A node spares the descendants of any process that has `MANAGED_BY_WORKER` in /proc/PID/environ.
That file shows the environment as it was at exec time, so a fork can't carry the marker itself.
"""

from __future__ import annotations

import atexit
import contextlib
import gc
import importlib
import io
import os
import select
import signal
import socket
import stat
import sys
import threading
import traceback
import weakref
from collections.abc import Callable
from typing import IO, Any, NoReturn

from ..application import Application
from ..connection import Connection
from ..errors import RelaisError
from . import keeper, tree
from .guard import MANAGED_BY_WORKER

# All requests have this size, so that one read gets one request with its descriptors.
REQUEST_BYTES = 32
DESCRIPTORS_PER_START = 5
# A template that has not forked after so many seconds counts as dead. The worker renews no lease while it waits.
START_LIMIT = 5.0
ANCHOR = "import os\ntry:\n    while True: os.wait()\nexcept ChildProcessError: pass"
BUFFERED_FILES = (io.TextIOWrapper, io.BufferedWriter, io.BufferedRandom)


class Template:
    """The worker's handle on the template. It must be created before the worker starts threads or opens descriptors."""

    def __init__(self, app: Application) -> None:
        # The forks then find the module loaded. At the top of this file, its import would disturb `python -m` for it.
        importlib.import_module(".child", __package__)
        _close_django()
        gc.collect()
        self.warnings = _warnings(app)
        # Each fork would write the buffered bytes again.
        _flush(_objects_of(*BUFFERED_FILES))

        self.is_stuck = False
        self.requests, theirs = socket.socketpair()
        self.requests.settimeout(START_LIMIT)
        theirs.setblocking(True)

        # Only SIGKILL ends the anchor and the template. A service manager may send SIGTERM to all processes at once.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        try:
            self.anchor = os.fork()
            if self.anchor == 0:
                self.requests.close()
                _exit_after(lambda: _become_anchor(app, theirs))
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)
            theirs.close()

    def error(self) -> RelaisError | None:
        # The template never writes, so its socket is readable only after its death.
        if not (self.is_stuck or _is_readable(self.requests)):
            return None
        what = "isn't responding" if self.is_stuck else "died"
        return RelaisError(
            f"the process that preloaded the app {what}, so task processes can't be started; restart the worker"
        )

    def start(self, kind: str, channel: int, tickets: int) -> Fork:
        if error := self.error():
            raise OSError(str(error))

        with contextlib.ExitStack() as theirs, contextlib.ExitStack() as on_failure:
            stdout, their_stdout = _pipe(on_failure, theirs)
            stderr, their_stderr = _pipe(on_failure, theirs)
            status, their_status = socket.socketpair()
            on_failure.enter_context(status)
            theirs.enter_context(their_status)

            descriptors = [channel, tickets, their_stdout, their_stderr, their_status.fileno()]
            socket.send_fds(self.requests, [_request("start", kind)], descriptors)
            theirs.close()
            fork = Fork(self, self._await_pid(status), status, stdout, stderr)
            on_failure.pop_all()
        return fork

    def _await_pid(self, status: socket.socket) -> int:
        status.settimeout(START_LIMIT)
        try:
            pid = keeper.read_number(status)
        except TimeoutError:
            self.is_stuck = True
            raise
        status.setblocking(True)

        if pid is None:
            raise OSError("a process forked from the preloaded app died during startup")
        if pid < 0:
            raise OSError(-pid, os.strerror(-pid))
        return pid

    def reap(self, pid: int) -> None:
        """Reaps a dead keeper. Keepers remain zombies until this call, so that their pids can't be reused."""
        if not self.error():
            with contextlib.suppress(OSError):
                self.requests.sendall(_request("reap", str(pid)))

    def close(self) -> None:
        self.requests.close()
        # The template may be stuck, and the anchor may have adopted a program that never ends.
        tree.send(-self.anchor, signal.SIGKILL)
        tree.send(self.anchor, signal.SIGKILL)
        with contextlib.suppress(ChildProcessError):
            os.waitpid(self.anchor, 0)


class Fork:
    """A keeper started by the template. It implements the subset of `subprocess.Popen` that the worker uses."""

    def __init__(
        self, template: Template, pid: int, status: socket.socket, stdout: IO[bytes], stderr: IO[bytes]
    ) -> None:
        self.template = template
        self.pid = pid
        self.status = status
        self.stdout = stdout
        self.stderr = stderr
        self.code: int | None = None

    def poll(self) -> int | None:
        if self.code is None and _is_readable(self.status):
            self._read_code()
        return self.code

    def wait(self) -> int:
        code = self._read_code() if self.code is None else self.code
        self.status.close()
        self.template.reap(self.pid)
        return code

    def _read_code(self) -> int:
        code = keeper.read_number(self.status)
        # A keeper blocks all other signals.
        self.code = -signal.SIGKILL.value if code is None else code
        return self.code


def _request(verb: str, argument: str) -> bytes:
    return f"{verb} {argument}".encode().ljust(REQUEST_BYTES)


def _pipe(owner_of_reader: contextlib.ExitStack, owner_of_writer: contextlib.ExitStack) -> tuple[IO[bytes], int]:
    reader, writer = os.pipe()
    owner_of_writer.callback(os.close, writer)
    return owner_of_reader.enter_context(open(reader, "rb", buffering=0)), writer


def _is_readable(connection: socket.socket) -> bool:
    poll = select.poll()
    poll.register(connection, select.POLLIN)
    return bool(poll.poll(0))


def _exit_after(call: Callable[[], object]) -> NoReturn:
    """Runs `call` and exits, so that a forked process never returns to its callers or runs their `finally` blocks."""
    code = 1
    try:
        call()
        code = 0
    except SystemExit as stop:
        if isinstance(stop.code, int | None):
            code = stop.code or 0
        else:
            print(stop.code, file=sys.stderr, flush=True)
    except BaseException:  # noqa: BLE001 - nothing else would print it
        traceback.print_exc()
    finally:
        os._exit(code)


def _become_anchor(app: Application, requests: socket.socket) -> None:
    os.setsid()
    os.environ.update(MANAGED_BY_WORKER)
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    nothing = os.open(os.devnull, os.O_RDWR)
    os.dup2(nothing, 0)
    # If the template dies, its keepers stay below the mark.
    keeper.adopt_orphans()

    if os.fork() == 0:
        os.close(nothing)
        _serve(app, requests)
        return

    # Whoever reads the worker's output must not wait for the anchor.
    os.dup2(nothing, 1)
    os.dup2(nothing, 2)
    os.execv(sys.executable, [sys.executable, "-I", "-S", "-c", ANCHOR])


def _serve(app: Application, requests: socket.socket) -> None:
    """The template's main loop. It exits when the worker does."""
    files = _objects_of(*BUFFERED_FILES)
    # What the import has made, such as a `TemporaryDirectory`, belongs to all processes. Only the worker removes it.
    for finalizer in _objects_of(weakref.finalize):
        finalizer.atexit = False
    # A collection in a child would write to each object, and so copy the shared memory.
    gc.freeze()

    while True:
        request, descriptors, _, _ = socket.recv_fds(requests, REQUEST_BYTES, DESCRIPTORS_PER_START)
        if not request:
            return

        verb, argument = request.decode().split()
        if verb == "reap":
            os.waitpid(int(argument), 0)
        elif len(descriptors) == DESCRIPTORS_PER_START:
            _fork_keeper(app, requests, files, argument, descriptors)
        for descriptor in descriptors:
            os.close(descriptor)


def _fork_keeper(
    app: Application, requests: socket.socket, files: list[Any], kind: str, descriptors: list[int]
) -> None:
    channel, tickets, stdout, stderr, status = descriptors
    try:
        if os.fork():
            return
    except OSError as error:
        keeper.write_number(status, -(error.errno or 1))
        return

    def become_keeper() -> None:
        from . import child

        requests.close()
        os.setsid()
        _redirect(sys.__stdout__, 1, stdout)
        _redirect(sys.__stderr__, 2, stderr)
        keeper.write_number(status, os.getpid())
        keeper.split(status)

        # The module `random` takes a new seed after a fork by itself.
        if numpy_random := sys.modules.get("numpy.random"):
            numpy_random.seed()
        try:
            child.run(app, channel, kind, tickets)
        finally:
            _shut_down(files)

    _exit_after(become_keeper)


def _redirect(stream: io.TextIOWrapper | None, number: int, pipe: int) -> None:
    """Redirects a stream to a pipe. The stream object is reused, because the app's logging handlers refer to it."""
    os.dup2(pipe, number)
    os.close(pipe)

    # If the worker writes to a file, the old buffer would try to seek in the pipe.
    if stream is not None:
        is_unbuffered = stream.write_through
        buffer: Any = open(number, "wb", buffering=0 if is_unbuffered else -1, closefd=False)  # noqa: SIM115
        io.TextIOWrapper.__init__(stream, buffer, encoding="utf-8", write_through=is_unbuffered)


def _shut_down(inherited_files: list[Any]) -> None:
    """Runs Python's usual exit steps, but doesn't free objects, because that is slow in a large app."""
    threading._shutdown()  # type: ignore[attr-defined]
    atexit._run_exitfuncs()
    _flush(inherited_files + _objects_of(*BUFFERED_FILES))


def _objects_of(*kinds: type) -> list[Any]:
    """Skips frozen objects. Avoids `isinstance`, which would evaluate lazy objects such as Django's."""
    return [one for one in gc.get_objects() if issubclass(type(one), kinds)]


def _flush(files: list[Any]) -> None:
    for file in files:
        with contextlib.suppress(OSError, ValueError):
            file.flush()

    # Libraries in C have buffers of their own.
    with contextlib.suppress(ImportError, AttributeError):
        import ctypes

        ctypes.CDLL(None).fflush(None)


def _close_django() -> None:
    """Closes Django's connections. Each process reconnects on first use."""
    configuration = sys.modules.get("django.conf")
    if not (configuration and configuration.settings.configured):
        return

    if database := sys.modules.get("django.db"):
        for connection in database.connections.all(initialized_only=True):
            connection.close()
            if hasattr(connection, "close_pool"):
                connection.close_pool()

    if caching := sys.modules.get("django.core.cache"):
        for cache in caching.caches.all(initialized_only=True):
            cache.close()
            # Django's backend for Redis keeps its connections in `close`.
            for pool in getattr(vars(cache).get("_cache"), "_pools", {}).values():
                pool.disconnect()


def _warnings(app: Application) -> list[str]:
    advice = f"in {app.start_hook}, or use --no-preload"
    warnings = []
    if sockets := ", ".join(_open_sockets()):
        warnings.append(
            f"importing the app left sockets open, which all task processes will share: {sockets}; open them {advice}"
        )

    others = [thread.name for thread in threading.enumerate() if thread is not threading.current_thread()]
    if threads := ", ".join(others):
        warnings.append(
            f"importing the app started threads that won't exist in task processes: {threads}; start them {advice}"
        )
    return warnings


def _open_sockets() -> list[str]:
    """Lists the open sockets. It queries the operating system in order to include those opened by C libraries."""
    # A client of Relais never uses the connections of another process.
    harmless = {0, 1, 2} | {one._socket.fileno() for one in _objects_of(Connection) if one.is_open}
    descriptors: set[int] = set()
    with contextlib.suppress(OSError):
        descriptors = {int(name) for name in os.listdir("/dev/fd")}

    # With a default timeout, a new socket object would make the app's socket non-blocking.
    timeout = socket.getdefaulttimeout()
    socket.setdefaulttimeout(None)
    try:
        return [name for descriptor in sorted(descriptors - harmless) if (name := _name_of_socket(descriptor))]
    finally:
        socket.setdefaulttimeout(timeout)


def _name_of_socket(descriptor: int) -> str | None:
    with contextlib.suppress(OSError):
        if not stat.S_ISSOCK(os.fstat(descriptor).st_mode):
            return None

        with socket.socket(fileno=os.dup(descriptor)) as copy:
            try:
                relation, address = "to", copy.getpeername()
            except OSError:
                relation, address = "on", copy.getsockname()

            if copy.family in (socket.AF_INET, socket.AF_INET6):
                return f"{relation} {address[0]}:{address[1]}"
            # A database may be reached by a path. Socket pairs have none, and the socket of syslog is no stream.
            if copy.family == socket.AF_UNIX and copy.type == socket.SOCK_STREAM and address:
                return f"{relation} {address!r}"
    return None
