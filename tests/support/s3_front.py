"""Serve an aged store as one folder of an S3 bucket, with a delay for each request. Multipart uploads are refused."""

from __future__ import annotations

import threading
import time
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import islice
from urllib.parse import parse_qsl, unquote, urlsplit

from matriarch.repository.stores.base import ObjectExists
from tests.support.aged_store import PAGE


class S3Front(ThreadingHTTPServer):
    request_queue_size = 128

    def __init__(self, store, folder, latency):
        super().__init__(("127.0.0.1", 0), _Handler)
        self.store = store
        self.prefix = f"{folder}/"
        self.latency = latency
        self.endpoint = f"http://127.0.0.1:{self.server_port}"
        self.requests = []

    def page(self, query):
        limit = int(query.get("max-keys", PAGE))
        after = query.get("continuation-token") or query.get("start-after", "")
        entries = list(islice(self._entries(query.get("prefix", ""), after), limit + 1))
        parts = [f"<IsTruncated>{str(len(entries) > limit).lower()}</IsTruncated>"]
        if len(entries) > limit:
            parts.append(f"<NextContinuationToken>{self.prefix}{entries[limit - 1].key}</NextContinuationToken>")
        parts += [
            f"<Contents><Key>{self.prefix}{entry.key}</Key><LastModified>{entry.modified.isoformat()}</LastModified>"
            f'<ETag>"0"</ETag><Size>{entry.size}</Size><StorageClass>STANDARD</StorageClass></Contents>'
            for entry in entries[:limit]
        ]
        return f"<ListBucketResult>{''.join(parts)}</ListBucketResult>".encode()

    def _entries(self, prefix, after):
        length = len(self.prefix)
        if not self.prefix.startswith(prefix[:length]) or after[:length] > self.prefix:
            return ()
        return self.store.entries(prefix[length:], after[length:] if after.startswith(self.prefix) else "")


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        due = time.monotonic() + self.server.latency
        self.server.requests.append(f"{self.command} {unquote(self.path)}")
        status, body = self._answer()
        time.sleep(max(0, due - time.monotonic()))
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("ETag", '"0"')
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    do_HEAD = do_PUT = do_DELETE = do_GET  # noqa: N815 - the base class looks for these names

    def _answer(self):
        store = self.server.store
        url = urlsplit(self.path)
        query = dict(parse_qsl(url.query, keep_blank_values=True))
        key = unquote(url.path[1:]).partition("/")[2]
        if "uploads" in query:
            return 200, b"<ListMultipartUploadsResult><IsTruncated>false</IsTruncated></ListMultipartUploadsResult>"
        if not key:
            return 200, self.server.page(query)
        key = key.removeprefix(self.server.prefix) if key.startswith(self.server.prefix) else f"outside/{key}"
        if self.command == "DELETE":
            store.delete(key)
            return 204, b""
        if self.command == "PUT":
            data = self.rfile.read(int(self.headers["Content-Length"]))
            try:
                store.put(key, data, if_absent="If-None-Match" in self.headers)
            except ObjectExists:
                return 412, b"<Error><Code>PreconditionFailed</Code></Error>"
            return 200, b""
        data = store.get(key)
        return (404, b"<Error><Code>NoSuchKey</Code></Error>") if data is None else (200, data)

    def log_message(self, *_):
        pass


@contextmanager
def serving(store, folder, latency=0.0):
    with S3Front(store, folder, latency) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
