"""`kubectl get` without a process, for the local Kubernetes.

A wait looks four times a second, and every start of kubectl takes up to 0.2 s of a processor: on two cores that is a
fifth of the machine, taken from what is waited for and from what is measured. Only the plain cases are answered here.
All others raise `NotPlain`, and kubectl is asked, so that errors come in its words.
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
PATIENCE = 5.0  # seconds; kubectl goes on from there
_DISCOVERY = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"


class NotPlain(Exception):  # noqa: N818 - no error: the slower way is taken
    """Not a local cluster, an unknown kind, a refusal or no answer."""


@dataclass(frozen=True, slots=True)
class Resource:
    """Where the API server has a kind."""

    api_version: str
    plural: str
    kind: str
    namespaced: bool

    def path(self, namespace: str | None) -> str:
        root = "/apis" if "/" in self.api_version else "/api"
        scope = f"/namespaces/{quote(namespace, safe='')}" if namespace and self.namespaced else ""
        return f"{root}/{self.api_version}{scope}/{self.plural}"

    def shown(self, item: Object) -> Object:
        """As kubectl prints it: items of a list have no kind of their own, and who set which field is left out."""
        item["metadata"].pop("managedFields", None)
        return {"apiVersion": self.api_version, "kind": self.kind, **item}


def resources(groups: list[Object]) -> dict[str, Resource]:
    """By every name that kubectl takes for them, in lower case. Of two with one name the first group's counts."""
    known: dict[str, Resource] = {}
    for group in groups:
        for version in group["versions"][:1]:  # the preferred one
            api_version = "/".join(filter(None, (group["metadata"].get("name"), version["version"])))
            for one in version.get("resources", ()):
                resource = Resource(
                    api_version, one["resource"], one["responseKind"]["kind"], one["scope"] == "Namespaced"
                )
                for name in (one["resource"], resource.kind.lower(), *one.get("shortNames", ())):
                    known.setdefault(name, resource)
    return known


@dataclass(slots=True)
class Reads:
    """One API server. Every call has a connection of its own: threads share nothing, and none outlives a fault."""

    server: str
    context: ssl.SSLContext
    _known: dict[str, Resource] = field(default_factory=dict)

    def get(self, kind: str, name: str, namespace: str | None) -> Object | None:
        """The object, or None when it is not there. Raises NotPlain."""
        resource = self._resource(kind)
        status, found = self._ask(f"{resource.path(namespace or 'default')}/{quote(name, safe='')}")
        if name and status == 200:
            return resource.shown(found)
        if status == 404 and found.get("details", {}).get("name") == name:  # else the kind is gone
            return None
        raise NotPlain

    def list(self, kind: str, namespace: str | None, labels: str) -> list[Object]:
        """All of a kind that have these labels, in one namespace or in all. Raises NotPlain."""
        resource = self._resource(kind)
        status, found = self._ask(f"{resource.path(namespace)}?labelSelector={quote(labels, safe='')}")
        if status != 200:
            raise NotPlain
        return [resource.shown(item) for item in found["items"]]

    def _resource(self, kind: str) -> Resource:
        if kind.lower() not in self._known:  # its definition may have come since
            answers = [self._ask(path, _DISCOVERY)[1] for path in ("/api", "/apis")]
            self._known = resources([group for answer in answers for group in answer.get("items", ())])
        if (resource := self._known.get(kind.lower())) is None:
            raise NotPlain
        return resource

    def _ask(self, path: str, accept: str = "application/json") -> tuple[int, Object]:
        connection = http.client.HTTPSConnection(self.server, timeout=PATIENCE, context=self.context)
        try:
            connection.request("GET", path, headers={"Accept": accept})
            answer = connection.getresponse()
            return answer.status, json.loads(answer.read())
        except (OSError, http.client.HTTPException, ValueError) as e:
            raise NotPlain from e
        finally:
            connection.close()


def of(kubeconfig: Path) -> Reads:
    """For the administrator's kubeconfig of a local cluster, beside which its keys lie. Raises NotPlain."""
    if kubeconfig.name != "admin.kubeconfig":
        raise NotPlain
    try:
        return _of(kubeconfig, kubeconfig.read_text())
    except (OSError, ValueError, LookupError) as e:
        raise NotPlain from e


@functools.lru_cache(maxsize=8)
def _of(kubeconfig: Path, text: str) -> Reads:
    """By the text too: a cluster that is made again under its name has other keys."""
    pki = kubeconfig.with_name("pki")
    context = ssl.create_default_context(cafile=pki / "ca.crt")
    context.load_cert_chain(pki / "admin.crt", pki / "admin.key")
    return Reads(urlsplit(json.loads(text)["clusters"][0]["cluster"]["server"]).netloc, context)
