"""The mail server and the HTTP API that the guides call. Prints both ports, and runs until standard input closes."""

import http.server
import json
import socketserver
import sys
import threading


class MailServer(socketserver.StreamRequestHandler):
    """Accepts every message, and appends it to mail.txt."""

    def handle(self):
        self.wfile.write(b"220 ready\r\n")
        for command in self.rfile:
            if command.upper().startswith(b"QUIT"):
                self.wfile.write(b"221 bye\r\n")
                return
            if command.upper().startswith(b"DATA"):
                self.wfile.write(b"354 send it\r\n")
                self.store_message()
            self.wfile.write(b"250 ok\r\n")

    def store_message(self):
        with open("mail.txt", "ab") as mail:
            for line in self.rfile:
                if line == b".\r\n":
                    return
                mail.write(line)


class Api(http.server.BaseHTTPRequestHandler):
    """Answers only requests that carry the token from the guide, and appends the body of each POST to posted.txt."""

    def do_GET(self):
        self.answer({"open": 3})

    def do_POST(self):
        with open("posted.txt", "ab") as posted:
            posted.write(self.rfile.read(int(self.headers["Content-Length"])))
        self.answer({"id": 42})

    def answer(self, content):
        is_authorized = self.headers["Authorization"] == "Bearer example-token"
        body = json.dumps(content if is_authorized else {"error": "unauthorized"}).encode()
        self.send_response(200 if is_authorized else 401)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


servers = [socketserver.ThreadingTCPServer(("127.0.0.1", 0), handler) for handler in (MailServer, Api)]
for server in servers:
    server.daemon_threads = True
    threading.Thread(target=server.serve_forever, daemon=True).start()
print(*[server.server_address[1] for server in servers], flush=True)
sys.stdin.read()
