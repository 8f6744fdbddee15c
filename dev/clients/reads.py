"""An in-process `kubectl get` for the local Kubernetes.

A wait polls four times a second, and each start of kubectl costs up to 0.2 CPU seconds. That takes a fifth of a
two-core machine from the system under test. Only simple cases are handled here. The others raise `NeedsKubectl`, and
the caller falls back to kubectl, which also gives the usual error messages.
"""

from __future__ import annotations

import functools
import http.client
import json
import ssl
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any
from urllib.parse import quote, urlsplit

if TYPE_CHECKING:
    from pathlib import Path

Object = dict[str, Any]
TIMEOUT = 5.0  # seconds before falling back to kubectl
_DISCOVERY = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"


class NeedsKubectl(Exception):  # noqa: N818 - not an error, but a fallback to kubectl
    """The read needs kubectl: the cluster is not local, the kind is unknown, or the request failed."""


@dataclass(frozen=True, slots=True)
class Resource:
    """The API endpoint of a kind."""

    api_version: str
    plural: str
    kind: str
    namespaced: bool

    def path(self, namespace: str | None) -> str:
        root = "/apis" if "/" in self.api_version else "/api"
        scope = f"/namespaces/{quote(namespace, safe='')}" if namespace and self.namespaced else ""
        return f"{root}/{self.api_version}{scope}/{self.plural}"

    def shown(self, item: Object) -> Object:
        """Return the item as kubectl prints it: with apiVersion and kind, and without managedFields."""
        item["metadata"].pop("managedFields", None)
        return {"apiVersion": self.api_version, "kind": self.kind, **item}


def resources(groups: list[Object]) -> dict[str, Resource]:
    """Index resources by each lower-case name that kubectl accepts. The first group wins a name conflict."""
    by_name: dict[str, Resource] = {}
    for group in groups:
        for version in group["versions"][:1]:  # the preferred one
            api_version = "/".join(filter(None, (group["metadata"].get("name"), version["version"])))
            for entry in version.get("resources", ()):
                resource = Resource(
                    api_version, entry["resource"], entry["responseKind"]["kind"], entry["scope"] == "Namespaced"
                )
                qualified = f"{entry['resource']}.{group['metadata'].get('name', '')}"
                for name in (entry["resource"], qualified, resource.kind.lower(), *entry.get("shortNames", ())):
                    by_name.setdefault(name, resource)
    return by_name


@dataclass(slots=True)
class Reads:
    """Reads from one API server. Each call opens its own connection, so it is safe across threads and faults."""

    server: str
    context: ssl.SSLContext
    _resources: dict[str, Resource] = field(default_factory=dict)

    def get(self, kind: str, name: str, namespace: str | None) -> Object | None:
        """Return the object, or None if it does not exist. Raises NeedsKubectl."""
        resource = self._resource(kind)
        status, found = self._request(f"{resource.path(namespace or 'default')}/{quote(name, safe='')}")
        if name and status == 200:
            return resource.shown(found)
        if status == 404 and found.get("details", {}).get("name") == name:  # else the kind is gone
            return None
        raise NeedsKubectl

    def list(self, kind: str, namespace: str | None, labels: str) -> list[Object]:
        """Return all objects of a kind that have these labels, in one namespace or in all. Raises NeedsKubectl."""
        resource = self._resource(kind)
        status, found = self._request(f"{resource.path(namespace)}?labelSelector={quote(labels, safe='')}")
        if status != 200:
            raise NeedsKubectl
        return [resource.shown(item) for item in found["items"]]

    def _resource(self, kind: str) -> Resource:
        if kind.lower() not in self._resources:  # its CRD may be new
            responses = [self._request(path, _DISCOVERY)[1] for path in ("/api", "/apis")]
            self._resources = resources([group for response in responses for group in response.get("items", ())])
        if (resource := self._resources.get(kind.lower())) is None:
            raise NeedsKubectl
        return resource

    def _request(self, path: str, accept: str = "application/json") -> tuple[int, Object]:
        connection = http.client.HTTPSConnection(self.server, timeout=TIMEOUT, context=self.context)
        try:
            connection.request("GET", path, headers={"Accept": accept})
            response = connection.getresponse()
            return response.status, json.loads(response.read())
        except (OSError, http.client.HTTPException, ValueError) as e:
            raise NeedsKubectl from e
        finally:
            connection.close()


def of(kubeconfig: Path) -> Reads:
    """Return the reader for a local cluster's admin kubeconfig, using the keys next to it. Raises NeedsKubectl."""
    if kubeconfig.name != "admin.kubeconfig":
        raise NeedsKubectl
    try:
        return _of(kubeconfig, kubeconfig.read_text())
    except (OSError, ValueError, LookupError) as e:
        raise NeedsKubectl from e


@functools.lru_cache(maxsize=8)
def _of(kubeconfig: Path, text: str) -> Reads:
    """`text` is part of the cache key, because a recreated cluster has the same path but new keys."""
    pki = kubeconfig.with_name("pki")
    context = ssl.create_default_context(cafile=pki / "ca.crt")
    context.load_cert_chain(pki / "admin.crt", pki / "admin.key")
    return Reads(urlsplit(json.loads(text)["clusters"][0]["cluster"]["server"]).netloc, context)
