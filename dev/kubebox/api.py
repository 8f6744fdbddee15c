"""A few calls to a local cluster's API server, for building the cluster itself: no client library, no kubectl."""

from __future__ import annotations

import http.client
import json
import ssl
from typing import Any

from dev.host import DevError
from dev.kubebox.names import Cluster

Object = dict[str, Any]


class ApiError(DevError):
    """The API server returned an error status."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


class Api:
    """One kept-alive connection with a client certificate. Not for several threads."""

    def __init__(self, cluster: Cluster, stem: str = "admin", timeout: float = 10.0) -> None:
        self._context = ssl.create_default_context(cafile=str(cluster.pki / "ca.crt"))
        self._context.load_cert_chain(cluster.pki / f"{stem}.crt", cluster.pki / f"{stem}.key")
        self._host = cluster.machine
        self._timeout = timeout
        self._connection: http.client.HTTPSConnection | None = None

    def call(self, method: str, path: str, body: object = None, kind: str = "application/json") -> Any:
        """Return the decoded response. Raises ApiError for an error status and OSError for a failed connection."""
        if self._connection is None:
            self._connection = http.client.HTTPSConnection(
                self._host, 6443, timeout=self._timeout, context=self._context
            )
        payload = None if body is None else json.dumps(body)
        try:
            self._connection.request(method, path, payload, {"Content-Type": kind, "Accept": "application/json"})
            response = self._connection.getresponse()
            content = response.read()
        except (OSError, http.client.HTTPException) as e:
            self.close()
            raise OSError(f"{method} {path}: {e}") from e
        if response.status >= 400:
            try:
                message = json.loads(content)["message"]
            except (ValueError, KeyError, TypeError):
                message = content.decode(errors="replace")[:500]
            raise ApiError(response.status, f"{method} {path}: {response.status} {message}")
        try:
            return json.loads(content)
        except ValueError:
            return content.decode(errors="replace")

    def close(self) -> None:
        """Close the connection. The next call reconnects."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def ready(self) -> bool:
        """Return whether /readyz succeeds."""
        try:
            self.call("GET", "/readyz")
        except (OSError, DevError):
            return False
        return True

    def apply(self, path: str, body: Object) -> Any:
        """Server-side apply of one object under its own path."""
        return self.call("PATCH", f"{path}?fieldManager=kubebox&force=true", body, kind="application/apply-patch+yaml")

    def items(self, path: str) -> list[Object]:
        """List objects from the API server's watch cache."""
        items: list[Object] = self.call("GET", f"{path}?resourceVersion=0")["items"]
        return items
