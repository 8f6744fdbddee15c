"""Send requests to OpenSearch or Elasticsearch, and turn their failures into errors that are safe to show."""

from __future__ import annotations

import base64
import io
import json
import ssl
from collections.abc import AsyncIterator, Container
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import aiohttp

from matriarch.common.connection_errors import connection_error_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.common.x509 import relax_x509_checks

TIMEOUT = aiohttp.ClientTimeout(total=60, connect=5)


class Target:
    def __init__(self, session: aiohttp.ClientSession, url: str) -> None:
        self._session = session
        self._url = url.rstrip("/")

    async def request(
        self, method: str, path: str, body: bytes | dict[str, Any] | None = None, *, allow: Container[int] = ()
    ) -> tuple[int, dict[str, Any]]:
        """Return the status and the response. Raises Unavailable or Refused for an error that is not in `allow`."""
        headers = {"Content-Type": "application/x-ndjson" if isinstance(body, bytes) else "application/json"}
        data = None
        if body:
            data = io.BytesIO(json.dumps(body).encode() if isinstance(body, dict) else body)
        try:
            async with self._session.request(
                method, self._url + path, data=data, headers=headers, allow_redirects=False
            ) as response:
                status = response.status
                text = await response.read()
        except aiohttp.ClientConnectorCertificateError as error:
            message = f"The certificate of {self._url} is not trusted: {error.certificate_error}. Check target.ca."
            raise Refused(message, reason="TargetRefused") from error
        except (aiohttp.ClientError, OSError) as error:
            cause = type(error).__name__
            if isinstance(error, aiohttp.ClientConnectorError):
                cause = connection_error_text(error.os_error)
            raise Unavailable(f"No response from {self._url}: {cause}.", reason="TargetUnavailable") from error
        document = _json_object(text)
        if status in allow or (status < 300 and document is not None):
            return status, document or {}
        message = f"{self._url} answered {method} {path} with HTTP {status} {error_type(document or {})}".rstrip()
        if status in (401, 403):
            raise Refused(f"{message}. Check target.credentials and their permissions.", reason="TargetRefused")
        if document is None and status < 400:
            raise Refused(f"{message}, but not as a search engine. Check target.url.", reason="TargetRefused")
        raise Unavailable(f"{message}.", reason="TargetUnavailable")


def error_type(response: dict[str, Any]) -> str:
    """Return the kind of an error. Its `reason` is left out, because that can quote the document."""
    error = response.get("error")
    return str(error.get("type", ""))[:100] if isinstance(error, dict) else ""


def _json_object(text: bytes) -> dict[str, Any] | None:
    try:
        document = json.loads(text)
    except ValueError:
        return None
    return document if isinstance(document, dict) else None


def authorization(folder: Path) -> dict[str, str]:
    """Return the header for the mounted credentials, if there are any."""
    files = (folder / name for name in ("apiKey", "username", "password"))
    key, user, password = (file.read_bytes().strip(b"\r\n") if file.exists() else b"" for file in files)
    if key:
        return {"Authorization": f"ApiKey {b''.join(key.split()).decode(errors='replace')}"}
    return {"Authorization": f"Basic {base64.b64encode(user + b':' + password).decode()}"} if user else {}


@asynccontextmanager
async def open_target(url: str, folder: Path) -> AsyncIterator[Target]:
    """Use the files that are in `folder` now, so that a changed Secret needs no restart."""
    ca = folder / "target-ca" / "ca.crt"
    tls = relax_x509_checks(ssl.create_default_context(cafile=ca if ca.exists() else None))
    connector = aiohttp.TCPConnector(ssl=tls)
    headers = authorization(folder / "credentials")
    async with aiohttp.ClientSession(connector=connector, headers=headers, timeout=TIMEOUT) as session:
        yield Target(session, url)
