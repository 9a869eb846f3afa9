"""A web server that records whether it ever overlaps with another instance.

The kernel holds an instance's lock for exactly as long as its process exists, even while that process is stopped.
"""

import fcntl
import os
import socket
from pathlib import Path

folder = Path(os.environ["FOLDER"])
node, fence = os.environ["RELAIS_NODE"], int(os.environ["RELAIS_FENCE"])
me = f"{fence} {node} {os.getpid()}"


def record(file, line):
    with open(folder / file, "a") as lines:
        lines.write(f"{line}\n")


def state_of(lock):
    """Returns the kernel's letter for the state of the process that holds a lock, or None if it has exited."""
    with open(lock) as file:
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            pid = lock.suffix[1:]
            return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    return None


states = {state_of(lock) for lock in folder.glob("lock.*")} - {None}
if not states:
    record("starts", f"{me} alone")
else:
    record("starts", f"{me} beside a running instance")
fcntl.flock(os.open(folder / f"lock.{os.getpid()}", os.O_CREAT | os.O_RDWR), fcntl.LOCK_EX)

# All nodes share one machine, so each gets its own address.
server = socket.create_server((f"127.0.1.{node[1:]}", int(os.environ["RELAIS_PORT"])))
while True:
    try:
        with server.accept()[0] as client:
            latest_fence = int((folder / "starts").read_text().splitlines()[-1].split()[0])
            if latest_fence > fence:
                record("overlaps", me)
            client.recv(4096)
            client.sendall(f"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {len(me)}\r\n\r\n{me}".encode())
    except OSError:
        continue
