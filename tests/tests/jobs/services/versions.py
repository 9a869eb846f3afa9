"""A web server in several versions. Its arguments are its behaviour and the number of its deploy."""

import os
import socket
import sys
import time

behaviour, deploy = sys.argv[1:]
node = os.environ["RELAIS_NODE"]
print(f"deploy {deploy} {behaviour}", flush=True)
if behaviour == "crashes-at-once":
    sys.exit(1)
if behaviour == "never-gets-ready":
    time.sleep(600)

# All nodes share one machine, so each has an address of its own.
server = socket.create_server((f"127.0.1.{node[1:]}", int(os.environ["RELAIS_PORT"])))
me = f"{os.environ['RELAIS_FENCE']} {node} {os.getpid()}"

# A broken version passes its first health checks, so that it gets real requests.
checks = 0
while behaviour == "works" or checks < 2:
    try:
        with server.accept()[0] as client:
            is_check = client.recv(4096).startswith(b"GET /health")
            client.sendall(f"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: {len(me)}\r\n\r\n{me}".encode())
            checks += is_check
    except OSError:
        continue

if behaviour == "hangs":
    time.sleep(600)
sys.exit(1)
