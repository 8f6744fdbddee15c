"""Send kubectl's requests to the test API server directly, without starting a process for each."""

from __future__ import annotations

import http.client
import json
import ssl
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from matriarch.kube.kinds import KINDS

if TYPE_CHECKING:
    from dev.servers.apiserver import ApiServer

Object = dict[str, Any]


@dataclass(frozen=True)
class Response:
    """Status code and body; `causes` are (field, message) of a refusal."""

    code: int
    body: Object

    @property
    def causes(self) -> list[tuple[str, str]]:
        return [(c.get("field", ""), c["message"]) for c in (self.body.get("details") or {}).get("causes") or ()]


class Http:
    """One connection as an administrator."""

    def __init__(self, server: ApiServer) -> None:
        pki = server.folder / "pki"
        context = ssl.create_default_context(cafile=str(pki / "ca.crt"))
        context.load_cert_chain(pki / "admin.crt", pki / "admin.key")
        self._connection = http.client.HTTPSConnection("127.0.0.1", server.port, context=context, timeout=30)

    def close(self) -> None:
        self._connection.close()

    def request(self, method: str, path: str, body: Object | None = None, kind: str = "application/json") -> Response:
        text = json.dumps(body) if body is not None else None
        self._connection.request(method, path, text, {"Content-Type": kind, "Accept": "application/json"})
        response = self._connection.getresponse()
        return Response(response.status, json.loads(response.read()))

    def create(self, obj: Object, namespace: str, *, dry_run: bool = False) -> Response:
        path = KINDS[obj["kind"]].path(namespace)
        query = "fieldValidation=Strict&dryRun=All" if dry_run else "fieldValidation=Strict"
        return self.request("POST", f"{path}?{query}", obj)

    def merge(self, obj: Object, namespace: str) -> Response:
        """As `kubectl apply` of a changed manifest: the spec as a merge patch."""
        path = KINDS[obj["kind"]].path(namespace, obj["metadata"]["name"])
        change = {"spec": obj["spec"]}
        return self.request(
            "PATCH", f"{path}?fieldValidation=Strict&dryRun=All", change, "application/merge-patch+json"
        )

    def apply(self, obj: Object, namespace: str, manager: str, *, status: bool = False) -> Response:
        """Server-side apply with force."""
        path = KINDS[obj["kind"]].path(namespace, obj["metadata"]["name"], "status" if status else None)
        query = f"fieldManager={manager}&force=true&fieldValidation=Strict"
        return self.request("PATCH", f"{path}?{query}", obj, "application/apply-patch+yaml")

    def get(self, kind: str, namespace: str, name: str) -> Object:
        return self.request("GET", KINDS[kind].path(namespace, name)).body

    def delete(self, obj: Object, namespace: str) -> Response:
        return self.request("DELETE", KINDS[obj["kind"]].path(namespace, obj["metadata"]["name"]))
