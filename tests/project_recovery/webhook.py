"""A local webhook for notifications."""

from __future__ import annotations

import json
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from types import SimpleNamespace

import pytest

RELEASED_KEYS = {"ok", "state", "database", "name", "backupId", "failedStores", "text"}


@pytest.fixture
def webhook():
    """Like Discord, it rejects a message without a `content` of at most 2,000 characters."""
    hook = SimpleNamespace(received=[], status=204, answer=b"")

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            is_valid = 0 < len(body.get("content", "")) <= 2000 and body.keys() >= RELEASED_KEYS
            if is_valid:
                hook.received.append(SimpleNamespace(path=self.path, headers=self.headers, **body))
            self.send_response(hook.status if is_valid else 400)
            self.end_headers()
            self.wfile.write(hook.answer)

        def log_message(self, *_):
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        hook.url = f"http://127.0.0.1:{server.server_port}/t0ken"
        yield hook
        server.shutdown()
