"""Stores on the Google Cloud Storage emulator, a proxy that corrects its behaviour, and a token service.

Unlike Google, the emulator completes an upload on a status query, appends a repeated part, cannot cancel an upload,
and checks no credentials. The `Google` proxy corrects the first three by following the documented protocol for
resumable uploads. `Tokens` covers the fourth.
"""

from __future__ import annotations

import base64
import http.server
import json
import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, urlsplit

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import padding, rsa

from dev.servers.gcs import GcsServer
from dev.servers.s3 import S3Server
from matriarch.repository.spec import GcsStore
from matriarch.repository.stores.gcs import Gcs
from tests.postgres.backup.faultproxy import FaultProxy

# Matches "bytes 0-99/*" and "bytes */100". The groups are the first byte, if any, and the total size.
_UPLOAD_RANGE = re.compile(rb"(?im)^content-range: bytes (?:(\d+)-\d+|\*)/(\d+|\*)\r?$")
_RANGE_HEADER = re.compile(rb"(?im)^content-range: [^\r\n]*")
_LENGTH_HEADER = re.compile(rb"(?im)^content-length: [^\r\n]*")


def gcs_spec(server: GcsServer, bucket: str, prefix: str = "backups", credentials: str = "") -> GcsStore:
    return GcsStore(bucket=bucket, prefix=prefix, endpoint=server.endpoint, credentials=credentials)


def gcs_store(server: GcsServer, bucket: str, prefix: str = "backups") -> Gcs:
    return Gcs(gcs_spec(server, bucket, prefix))


@dataclass
class _Session:
    received: int = 0
    final_response: bytes | None = None


class Google(FaultProxy):
    """A fault proxy that also handles resumable uploads as Google does."""

    def __init__(self, real: S3Server | GcsServer, port: int) -> None:
        super().__init__(real, port)
        self._sessions: dict[str, _Session] = {}
        self._sessions_lock = threading.Lock()

    def _pass_on(self, request: bytes) -> bytes:
        head, _, body = request.partition(b"\r\n\r\n")
        method, target, _ = head.split(b"\r\n", 1)[0].decode().split(" ")
        ids = parse_qs(urlsplit(target).query).get("upload_id")
        if ids is None:
            return super()._pass_on(request)
        with self._sessions_lock:
            session = self._sessions.setdefault(ids[0], _Session())
            if method == "DELETE" and session.final_response is None:
                session.final_response = _answer("404 Not Found")
                return _answer("499 Client Closed Request")
            if session.final_response is None:
                self._forward_part(session, head, body)
            return session.final_response or _answer("308 Resume Incomplete", session.received)

    def _forward_part(self, session: _Session, head: bytes, body: bytes) -> None:
        found = _UPLOAD_RANGE.search(head)
        assert found is not None
        first, total = found.groups()
        if first is not None:
            assert int(first) <= session.received  # a gap, which Google refuses
            body = body[session.received - int(first) :]
        if not body and (total == b"*" or int(total) != session.received):
            return
        end = session.received + len(body)
        byte_range = f"bytes {session.received}-{end - 1}/" if body else "bytes */"
        head = _RANGE_HEADER.sub(f"Content-Range: {byte_range}".encode() + total, head)
        head = _LENGTH_HEADER.sub(f"Content-Length: {len(body)}".encode(), head)
        answer = super()._pass_on(head + b"\r\n\r\n" + body)
        if answer.split(b" ", 2)[1] == b"308":
            session.received = end
        else:
            session.final_response = answer


def _answer(status: str, received: int = 0) -> bytes:
    range_header = f"Range: bytes=0-{received - 1}\r\n" if received else ""
    return f"HTTP/1.1 {status}\r\n{range_header}Content-Length: 0\r\nConnection: close\r\n\r\n".encode()


class Tokens:
    """A token service that exchanges a JWT, signed with a service account's key, for an access token."""

    def __init__(self) -> None:
        self._key = rsa.generate_private_key(public_exponent=65537, key_size=2048)
        self.address = ""
        self.issued_scopes: list[str] = []
        self.unavailable = False
        self.lifetime = 3600  # seconds

    def replace_key(self) -> None:
        """Reject the key files that were written so far."""
        self._key = rsa.generate_private_key(public_exponent=65537, key_size=2048)

    def key_file(self, folder: Path, *, unknown_account: bool = False) -> Path:
        """Write a key file in Google's format. With `unknown_account`, this service rejects the key."""
        key = rsa.generate_private_key(public_exponent=65537, key_size=2048) if unknown_account else self._key
        folder.mkdir(exist_ok=True)
        file = folder / "key.json"
        pem = key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
        )
        account: dict[str, str] = {
            "type": "service_account",
            "project_id": "acme",
            "private_key_id": "1",
            "private_key": pem.decode(),
            "client_email": "backups@acme.iam.gserviceaccount.com",
            "client_id": "1",
            "token_uri": self.address,
        }
        file.write_text(json.dumps(account))
        return file

    def exchange(self, form: dict[str, list[str]]) -> tuple[int, dict[str, Any]]:
        if self.unavailable:
            return 503, {"error": "temporarily_unavailable"}
        head, body, signature = form["assertion"][0].split(".")
        try:
            self._key.public_key().verify(
                _bytes(signature), f"{head}.{body}".encode(), padding.PKCS1v15(), hashes.SHA256()
            )
        except InvalidSignature:
            return 400, {"error": "invalid_grant", "error_description": "Invalid JWT Signature."}
        self.issued_scopes.append(json.loads(_bytes(body))["scope"])
        token = f"token-{len(self.issued_scopes)}"
        return 200, {"access_token": token, "expires_in": self.lifetime, "token_type": "Bearer"}


def _bytes(text: str) -> bytes:
    return base64.urlsafe_b64decode(text + "=" * (-len(text) % 4))


@contextmanager
def token_service() -> Iterator[Tokens]:
    service = Tokens()

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            form = parse_qs(self.rfile.read(int(self.headers["Content-Length"])).decode())
            status, response = service.exchange(form)
            text = json.dumps(response).encode()
            self.send_response(status)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(text)))
            self.end_headers()
            self.wfile.write(text)

        def log_message(self, *_: object) -> None:
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as listening:
        service.address = f"http://127.0.0.1:{listening.server_address[1]}/token"
        thread = threading.Thread(target=listening.serve_forever, args=(0.05,))
        thread.start()
        try:
            yield service
        finally:
            listening.shutdown()
            thread.join()
