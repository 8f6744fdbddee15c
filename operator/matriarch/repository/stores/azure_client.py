"""Configure Azure's client library for one container: credentials, CA, connection pool and logging.

There is no default credential chain. The store uses a mounted Secret, the AZURE_STORAGE_* variables or AKS workload
identity, and never asks a metadata server.
"""

from __future__ import annotations

import base64
import hashlib
import logging
import os
import re
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from azure.core import MatchConditions
from azure.core.credentials import AzureNamedKeyCredential, AzureSasCredential, TokenCredential
from azure.core.pipeline.transport import RequestsTransport
from azure.storage.blob import BlobClient, ContainerClient
from requests import Session

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.repository.spec import AzureStore
from matriarch.repository.stores.azure_credentials import ENDPOINT, VARIABLES, account_url, find_credential
from matriarch.repository.stores.azure_errors import redact
from matriarch.repository.stores.http_adapter import StoreAdapter

API_VERSION = "2026-02-06"  # pinned, because a new library can be ahead of some regions
CONNECT_TIMEOUT = 20.0  # seconds; this also applies while a request is being sent
READ_TIMEOUT = 60.0  # seconds without response data before a request counts as lost
MAX_RANGE = 4 << 20  # bytes; the largest download for which Azure returns an MD5
_WORKLOAD_IDENTITY = ("AZURE_CLIENT_ID", "AZURE_TENANT_ID", "AZURE_FEDERATED_TOKEN_FILE")  # set by the AKS webhook


def make_client(spec: AzureStore, connections: int, where: str) -> ContainerClient:
    """Create a client without connecting. It attempts each request once. Raises Refused."""
    url = account_url(spec.account, spec.endpoint)
    if not re.fullmatch(ENDPOINT, url):
        raise Refused(f"The endpoint of {where} is invalid; use https://host:port.", reason=Reason.STORE_REFUSED)
    _protect_logs()
    session = Session()
    for scheme in ("http://", "https://"):
        session.mount(scheme, StoreAdapter(connections))
    ca = Path(spec.credentials) / "ca.crt"
    transport = RequestsTransport(
        session=session,
        connection_timeout=CONNECT_TIMEOUT,
        read_timeout=READ_TIMEOUT,
        connection_verify=str(ca) if spec.credentials and ca.exists() else True,
    )
    return ContainerClient(
        url,
        spec.container,
        credential=_credential(spec, url, where),
        api_version=API_VERSION,
        transport=transport,
        retry_total=0,
        permit_redirects=False,
        max_single_put_size=5000 << 20,  # Azure's limit, so that the library never splits a `put` into blocks
        raw_response_hook=require_azure_response,
    )


def require_azure_response(response: Any) -> None:
    """Reject a response that was cut off in its headers or came from a proxy, unless it denies access."""
    http = response.http_response
    if "x-ms-request-id" not in http.headers and http.status_code not in (401, 403):
        raise ConnectionError(f"a response with status {http.status_code} is incomplete or not from Blob Storage")


def download_range(blob: BlobClient, offset: int, length: int, etag: str = "") -> tuple[bytes, int, str]:
    """Return up to `length` bytes, checked against Azure's MD5, with the blob's size and ETag.

    A hook takes the body, because the library's `validate_content` reads 10 KiB at a time and hashes it three times.
    """
    bodies: list[bytes] = []

    def take_body(response: Any) -> None:
        require_azure_response(response)
        http = response.http_response
        if http.status_code in (200, 206):
            bodies.append(body := http.internal_response.raw.read())
            md5 = base64.b64encode(hashlib.md5(body, usedforsecurity=False).digest()).decode()
            if http.headers.get("Content-MD5", md5) != md5:
                raise ConnectionError("the data was corrupted in transit")

    options: dict[str, Any] = {"headers": {"x-ms-range-get-content-md5": "true"}, "raw_response_hook": take_body}
    if etag:
        options |= {"etag": etag, "match_condition": MatchConditions.IfNotModified}
    properties = blob.download_blob(offset, length, **options).properties
    data = bodies.pop()
    size = int(str(properties.content_range).rpartition("/")[2])
    if len(data) != (expected := min(length, size - offset)):
        raise ConnectionError(f"the response has {len(data)} bytes instead of {expected}")
    if not properties.etag:
        raise ConnectionError("the response has no ETag")
    return data, size, properties.etag


def _credential(
    spec: AzureStore, url: str, where: str
) -> AzureNamedKeyCredential | AzureSasCredential | TokenCredential:
    credential = find_credential(spec)
    if credential is None:
        return _workload_identity(url, where)
    if credential.account not in (None, spec.account) or account_url(spec.account, credential.endpoint or url) != url:
        raise Refused(
            f"The connection string is for {credential.endpoint}, but {where} is at {url}; set the store's account and "
            "endpoint to match it.",
            reason=Reason.CREDENTIALS_REFUSED,
        )
    if credential.kind == "key":  # The key signs requests and is never sent.
        return AzureNamedKeyCredential(spec.account, credential.secret)
    if urlsplit(url).hostname not in ("localhost", "127.0.0.1", "::1"):
        _require_tls(url)
    return AzureSasCredential(credential.secret)


def _workload_identity(url: str, where: str) -> TokenCredential:
    if not all(os.environ.get(name) for name in _WORKLOAD_IDENTITY):
        raise Refused(
            f"There are no credentials for {where}; set the store's credentials or one of {', '.join(VARIABLES)}, or "
            "use AKS workload identity.",
            reason=Reason.CREDENTIALS_MISSING,
        )
    _require_tls(url)
    from azure.identity import WorkloadIdentityCredential

    return WorkloadIdentityCredential(retry_total=0, connection_timeout=CONNECT_TIMEOUT, read_timeout=READ_TIMEOUT)


def _require_tls(url: str) -> None:
    if not url.startswith("https://"):
        raise Refused(
            f"A token is not sent to {url} without TLS; use an https endpoint.", reason=Reason.CREDENTIALS_REFUSED
        )


def _protect_logs() -> None:
    """Stop the library from logging every request, and remove SAS tokens from the URLs that urllib3 logs."""
    logging.getLogger("azure").setLevel(logging.ERROR)
    for name in ("urllib3.connection", "urllib3.connectionpool", "urllib3.util.retry"):
        logging.getLogger(name).addFilter(_redact_record)


def _redact_record(record: logging.LogRecord) -> bool:
    record.msg = redact(record.getMessage())
    record.args = ()
    return True
