"""Put the tests' S3 server on the history's clock, and let it be down or silent.

The server is written in Go, so it keeps the real time, and would refuse requests that are signed days ahead. This
proxy signs them again, and converts the times in the responses.
"""

from __future__ import annotations

import http.client
import re
import threading
import time
from contextlib import closing
from datetime import UTC, datetime
from email.utils import formatdate, parsedate_to_datetime
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from botocore.auth import S3SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from dev.servers.s3 import REGION, S3Server
from tests.support.clock import Clock

_NOT_FORWARDED = ("authorization", "x-amz-date", "host", "expect")
_LISTED_TIME = re.compile(rb"(?<=<LastModified>)[^<]+|(?<=<Initiated>)[^<]+")


class Gateway(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, upstream: S3Server, clock: Clock) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.upstream = upstream
        self.clock = clock
        self.endpoint = f"http://127.0.0.1:{self.server_port}"
        self.fault: str | None = None  # "down" or "silent"
        self.forwarding: set[_Handler] = set()
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def converted(self, moment: datetime) -> float:
        """The server rounds down to seconds. Of the jumps within that second, assume that all had happened."""
        return min(self.clock.at(moment.timestamp() + 1) - 1, self.clock.now())

    def handle_error(self, *_: object) -> None:
        """Killed clients are part of a history."""


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Gateway

    def do_GET(self) -> None:
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.server.fault is not None:
            while self.server.fault == "silent":
                time.sleep(0.05)
            self.close_connection = True
            return
        self.server.forwarding.add(self)
        try:
            self._reply(*self._forward(body))
        finally:
            self.server.forwarding.discard(self)

    do_HEAD = do_PUT = do_POST = do_DELETE = do_GET  # noqa: N815 - the base class looks for these names

    def _forward(self, body: bytes) -> tuple[http.client.HTTPResponse, bytes]:
        upstream = self.server.upstream
        headers = {name: value for name, value in self.headers.items() if name.lower() not in _NOT_FORWARDED}
        request = AWSRequest(self.command, upstream.endpoint + self.path, headers, body)
        S3SigV4Auth(Credentials(upstream.access_key, upstream.secret_key), "s3", REGION).add_auth(request)
        with closing(http.client.HTTPConnection(upstream.address, upstream.port, timeout=180)) as connection:
            connection.request(self.command, self.path, body, dict(request.headers.items()))
            response = connection.getresponse()
            return response, response.read()

    def _reply(self, response: http.client.HTTPResponse, content: bytes) -> None:
        headers = {name.lower(): value for name, value in response.getheaders()}
        headers["date"] = formatdate(self.server.clock.now(), usegmt=True)
        if modified := headers.get("last-modified"):
            headers["last-modified"] = formatdate(self.server.converted(parsedate_to_datetime(modified)), usegmt=True)
        elif content.startswith(b"<?xml"):
            content = _LISTED_TIME.sub(self._converted_text, content)
        if self.command != "HEAD":
            headers.pop("transfer-encoding", None)
            headers["content-length"] = str(len(content))
        self.send_response_only(response.status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)

    def _converted_text(self, match: re.Match[bytes]) -> bytes:
        moment = self.server.converted(datetime.fromisoformat(match[0].decode()).replace(microsecond=0))
        return f"{datetime.fromtimestamp(moment, UTC):%Y-%m-%dT%H:%M:%SZ}".encode()

    def log_message(self, *_: object) -> None:
        pass
