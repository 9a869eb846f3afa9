"""Signal handling in task processes."""

from __future__ import annotations

import os
import signal
import threading

# Real-time signals leave SIGALRM, SIGUSR1 and SIGUSR2 to the tasks.
_HAS_REAL_TIME = hasattr(signal, "SIGRTMIN")
# Lets a plain function look whether it is cancelled, or past its soft time limit.
WAKE = signal.SIGRTMIN + 8 if _HAS_REAL_TIME else signal.SIGUSR1
# Ends the time of a function that polls `cancelled`.
INSIST = signal.SIGRTMIN + 9 if _HAS_REAL_TIME else signal.SIGURG
PRINT_STACK = signal.SIGRTMIN + 10 if _HAS_REAL_TIME else signal.SIGUSR2


def survive_sigterm() -> None:
    """Lets this process survive a SIGTERM from a service manager. SIGTERM still terminates subprocesses as usual."""
    forking = threading.local()

    def do_nothing(*_: object) -> None:
        """Unlike an ignored signal, a handler isn't inherited across exec."""

    def block() -> None:
        # Until it is reset, the inherited handler would swallow a SIGTERM. `Pool.terminate` can be that fast, and would
        # then wait for ever. A blocked signal is kept.
        forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])

    def unblock() -> None:
        signal.pthread_sigmask(signal.SIG_SETMASK, forking.mask)

    def reset() -> None:
        if signal.getsignal(signal.SIGTERM) is do_nothing:
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
        unblock()

    signal.signal(signal.SIGTERM, do_nothing)
    os.register_at_fork(before=block, after_in_parent=unblock, after_in_child=reset)
