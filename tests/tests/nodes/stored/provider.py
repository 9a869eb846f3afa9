"""An OpenID Connect provider on loopback, at which one person is always signed in. It signs with `openssl`."""

import base64
import json
import subprocess
import time
from http.server import BaseHTTPRequestHandler
from typing import Any

from released_node import ROOT

CLIENT = "relais"
KEY_FILE = str(ROOT / "provider.pem")
PERSON = {"sub": "1", "email": "ada@example.com", "email_verified": True, "groups": ["finance"]}


def openssl(*arguments: str, data: bytes = b"") -> bytes:
    return subprocess.run(["openssl", *arguments], input=data, capture_output=True, check=True).stdout


def encode(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).decode().rstrip("=")


def create_key() -> None:
    openssl("genrsa", "-out", KEY_FILE, "2048")


def public_key() -> dict[str, str]:
    modulus = openssl("rsa", "-in", KEY_FILE, "-noout", "-modulus").decode().removeprefix("Modulus=")
    return {"kty": "RSA", "n": encode(bytes.fromhex(modulus)), "e": "AQAB"}


def id_token(issuer: str) -> str:
    now = int(time.time())
    claims = {"iss": issuer, "aud": CLIENT, "iat": now, "exp": now + 600, **PERSON}

    content = ".".join(encode(json.dumps(part).encode()) for part in [{"alg": "RS256"}, claims])
    signature = openssl("dgst", "-sha256", "-sign", KEY_FILE, data=content.encode())
    return f"{content}.{encode(signature)}"


class Provider(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        issuer = f"http://{self.headers['Host']}"
        answers = {
            "/.well-known/openid-configuration": {
                "issuer": issuer,
                "authorization_endpoint": f"{issuer}/authorize",
                "device_authorization_endpoint": f"{issuer}/device",
                "token_endpoint": f"{issuer}/token",
                "jwks_uri": f"{issuer}/keys",
            },
            "/keys": {"keys": [public_key()]},
            "/device": {"device_code": "device", "user_code": "CODE", "verification_uri": issuer, "expires_in": 600},
            "/token": {"access_token": "unused", "token_type": "Bearer", "id_token": id_token(issuer)},
        }

        self.send_response(200)
        self.send_header("Content-Type", "application/json")
        self.end_headers()
        self.wfile.write(json.dumps(answers[self.path]).encode())

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.do_GET()

    def log_message(self, *_: Any) -> None:
        """Prints nothing."""
