"""The child's end of the connection to its worker.

The connection carries JSON lines. The child receives [lease, order] to start a task, and [lease, null] to cancel it. It
sends [lease, kind, value], where kind is one of:

    ready                  the app is loaded; the value is the process id
    stdout, stderr         a coroutine's output
    progress, checkpoint   an update from the task
    wake                   requests the WAKE signal after this many seconds
    used_programs          the task failed and had started subprocesses
    ending                 a task finished, but its work may still be running; takes effect once this process is dead
    end                    a task finished
    next                   a task succeeded; includes the start time of the next task in the batch

A function's order may include `line`, a batch of further (lease, order) pairs. An order includes the cluster's `nodes`
if they have changed.
"""

from __future__ import annotations

import json
import os
import socket
import threading
from typing import Any

from ..values import encode

READ_BYTES = 1 << 18


class Channel:
    def __init__(self, descriptor: int) -> None:
        self.socket = socket.socket(fileno=descriptor)
        self.socket.set_inheritable(False)
        # After `socket.setdefaulttimeout` in the app, the worker's new sockets don't block.
        self.socket.setblocking(True)
        self.lock = threading.RLock()
        self.unread = b""
        self.is_in_fork = False
        os.register_at_fork(after_in_child=self._forked)

    def _forked(self) -> None:
        self.is_in_fork = True
        # The thread that may hold the lock does not exist here.
        self.lock = threading.RLock()

    def send(self, lease: str, kind: str, value: object) -> None:
        with self.lock:
            self.socket.sendall(encode([lease, kind, value]) + b"\n")

    def has_message(self) -> bool:
        if self.unread:
            return True
        try:
            self.socket.recv(1, socket.MSG_PEEK | socket.MSG_DONTWAIT)
        except BlockingIOError:
            return False
        return True

    def receive(self) -> Any:
        """Returns None when this process should exit."""
        while b"\n" not in self.unread:
            if not (data := self.socket.recv(READ_BYTES)):
                return None
            self.unread += data
        line, _, self.unread = self.unread.partition(b"\n")
        return json.loads(line.decode())
