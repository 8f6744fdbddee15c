"""Google's credentials library against a stand-in for the metadata server on loopback."""

from __future__ import annotations

import json
import threading
from functools import partial
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
import requests
from google.auth import _exponential_backoff, compute_engine
from google.auth.compute_engine import _metadata
from google.auth.transport.requests import Request

from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Refused
from matriarch.repository.stores.gcs_errors import explain
from matriarch.repository.stores.remote import with_retries


@pytest.fixture
def fetch_token(monkeypatch):
    """A function that gets a token, with the store's retries, from a server that first answers with `statuses`."""
    pending = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            body = json.dumps({"email": "backups@example.com", "access_token": "token", "expires_in": 3600}).encode()
            self.send_response(pending.pop(0) if pending else 200)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_):
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server, requests.Session() as session:
        address = f"127.0.0.1:{server.server_port}"
        session.trust_env = False
        monkeypatch.setattr(_metadata, "_GCE_METADATA_HOST", address)
        monkeypatch.setenv("GCE_METADATA_MTLS_MODE", "none")
        monkeypatch.setattr(_exponential_backoff.ExponentialBackoff, "_calculate_jitter", lambda _: 0)
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()

        def request(url, **options):
            assert url.startswith(f"http://{address}/")
            return transport(url, **options)

        def fetch(statuses):
            pending.extend(statuses)
            credentials = compute_engine.Credentials()
            explain_error = partial(explain, where="gs://backups")
            with_retries(lambda: credentials.refresh(request), explain_error, settled=(), limit=30, stop=StopFlag())
            return credentials.token

        transport = Request(session)
        yield fetch
        server.shutdown()


def test_an_outage_longer_than_the_librarys_retries_is_waited_out(fetch_token):
    assert fetch_token([503] * 7) == "token"


@pytest.mark.parametrize("status", [403, 404])
def test_a_pod_without_an_identity_is_refused_at_once(fetch_token, status):
    with pytest.raises(Refused) as error:
        fetch_token([status])
    assert error.value.reason == "CredentialsRefused"
