"""Reports the worker's status to a service manager, such as a Relais node or systemd."""

from __future__ import annotations

import logging
import os
import socket

log = logging.getLogger("relais_jobs")

SEND_LIMIT = 1.0


class Service:
    def __init__(self) -> None:
        # The programs of tasks must not speak for the worker.
        self.address = os.environ.pop("NOTIFY_SOCKET", "")

    def notify(self, state: str) -> None:
        if not self.address:
            return

        address = "\0" + self.address[1:] if self.address.startswith("@") else self.address
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
                sender.settimeout(SEND_LIMIT)
                sender.sendto(state.encode(), address)
        except OSError as error:
            log.warning("can't send %s to %s: %s; check NOTIFY_SOCKET", state, self.address, error)
