"""Configure Google's client library for one bucket: credentials, CA and connection pool.

This module is imported only when a GCS store is used, because the library costs half as much as the interpreter itself.
"""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import google.auth
from google.auth.credentials import AnonymousCredentials
from google.auth.exceptions import MalformedError
from google.auth.transport.requests import AuthorizedSession
from google.cloud import storage
from google.oauth2 import service_account

from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.reasons import Reason
from matriarch.repository.spec import GcsStore
from matriarch.repository.stores.credentials import read_secret
from matriarch.repository.stores.gcs_errors import explain
from matriarch.repository.stores.http_adapter import StoreAdapter

KEY_FILE = "key.json"
SCOPE = "https://www.googleapis.com/auth/devstorage.read_write"


class _Session(AuthorizedSession):  # type: ignore[misc] # the library is untyped
    """A session that always uses the CA file `ca`. REQUESTS_CA_BUNDLE would override the ordinary setting."""

    ca: str | None = None

    def merge_environment_settings(self, *args: Any, **kwargs: Any) -> Any:
        settings = super().merge_environment_settings(*args, **kwargs)
        return {**settings, "verify": self.ca} if self.ca else settings


def make_client(spec: GcsStore, url: str, connections: int, where: str) -> Any:
    """Create a client without connecting. Raises MatriarchError."""
    parts = urlsplit(url)
    if parts.scheme not in ("http", "https") or not parts.hostname:
        raise Refused(f"{url} is not a valid store endpoint; use https://host:port.", reason=Reason.STORE_REFUSED)
    # Otherwise the library fetches bucket metadata for tracing, which needs a permission that backups do not.
    os.environ.setdefault("DISABLE_GCS_PYTHON_CLIENT_OTEL_BUCKET_METADATA", "true")
    try:
        credentials = _credentials(spec, url, where)
        session = _Session(credentials)
        for scheme in ("http://", "https://"):
            session.mount(scheme, StoreAdapter(connections))
        ca = Path(spec.credentials) / "ca.crt"
        if spec.credentials and ca.exists():
            session.ca = str(ca)
        return storage.Client(
            project=spec.project, credentials=credentials, _http=session, client_options={"api_endpoint": url}
        )
    except MatriarchError:
        raise
    except Exception as error:
        raise explain(error, where) from error


def _credentials(spec: GcsStore, url: str, where: str) -> Any:
    """Load the credentials. None are sent to a server without TLS, which can only be a test server."""
    if url.startswith("http://"):
        return AnonymousCredentials()
    if (key := read_secret(spec.credentials, KEY_FILE)) is None:
        found, _ = google.auth.default(scopes=[SCOPE])
        return found
    try:
        return service_account.Credentials.from_service_account_info(json.loads(key), scopes=[SCOPE])
    except (ValueError, KeyError, TypeError, AttributeError, MalformedError):
        # Omit the cause, which may quote the key file.
        raise Refused(
            f"The key file for {where} is not a service account key; store the JSON key from Google as {KEY_FILE}.",
            reason=Reason.CREDENTIALS_REFUSED,
        ) from None
