"""A web server that is slow to start and to answer. SIGTERM ends it at once, with all open requests."""

import http.server
import os
import pathlib
import socketserver
import time

node = os.environ["RELAIS_NODE"]


class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        time.sleep(0.1)
        self.send_response(200)
        self.send_header("Content-Length", str(len(node)))
        self.end_headers()
        self.wfile.write(node.encode())


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 64


time.sleep(2)
# All nodes share one machine, so each has an address of its own.
server = Server((f"127.0.1.{node[1:]}", int(os.environ["RELAIS_PORT"])), Handler)
pathlib.Path("ready").touch()
server.serve_forever()
