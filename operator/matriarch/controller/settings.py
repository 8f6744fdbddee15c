"""The controller's settings, read from environment variables."""

from __future__ import annotations

import json
import os
import socket
from collections.abc import Mapping
from dataclasses import dataclass, field

from matriarch.common.errors import Refused

MANAGER = "matriarch-controller"

_UPDATES_AT_ONCE = 5
_LITESTREAM_IMAGE = "docker.io/litestream/litestream:0.5.18"


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """The configuration that the controller's Deployment provides."""

    postgres_images: Mapping[str, str]
    """The image for each major version of PostgreSQL."""
    citus_image: str = ""
    """The image of PostgreSQL 17 with Citus. Empty means that the release has none."""
    litestream_image: str = _LITESTREAM_IMAGE
    """The image from which SQLite clusters copy Litestream."""
    watch_namespace: str = ""
    """The namespace to watch. Empty means all namespaces."""
    namespace: str = "matriarch-system"
    """The namespace in which the operator runs."""
    pod_name: str = field(default_factory=socket.gethostname)
    workers: int = 8
    """The number of concurrent reconciles, not counting those that wait for an unresponsive agent.

    See `concurrency.py`. A reconcile spends most of its time waiting for the API server.
    """
    resync: float = 300.0
    """Seconds after which every resource is reconciled again, even without an event."""
    updates_at_once: int = _UPDATES_AT_ONCE
    """The number of clusters whose Pods are replaced at the same time after an operator upgrade."""
    probe_port: int = 8080

    @property
    def lock_namespace(self) -> str:
        """The namespace of the leader Lease. Each watched namespace has one active controller."""
        return self.watch_namespace or self.namespace

    @property
    def slice_family(self) -> str:
        """The address type of EndpointSlices, which is the IP family of the Kubernetes cluster's Services."""
        return "IPv6" if ":" in os.environ.get("KUBERNETES_SERVICE_HOST", "") else "IPv4"


def from_environment(environ: Mapping[str, str] = os.environ) -> Settings:
    """Read the settings. Raises Refused if a required variable is missing or a value is invalid."""
    text = environ.get("MATRIARCH_POSTGRES_IMAGES", "")
    try:
        images = json.loads(text)
        if not isinstance(images, dict) or not images:
            raise ValueError(text)
    except ValueError:
        raise Refused(
            'MATRIARCH_POSTGRES_IMAGES must be a JSON object such as {"17": "image"}, '
            f"so that the operator knows which image to run; it is {text!r}."
        ) from None
    at_once = environ.get("MATRIARCH_UPDATES_AT_ONCE") or str(_UPDATES_AT_ONCE)
    if not at_once.isdecimal() or int(at_once) < 1:
        raise Refused(
            "MATRIARCH_UPDATES_AT_ONCE, the number of clusters that an operator upgrade updates at the same "
            f"time, must be a positive integer; it is {at_once!r}."
        )
    return Settings(
        postgres_images={str(k): str(v) for k, v in images.items()},
        citus_image=environ.get("MATRIARCH_CITUS_IMAGE", ""),
        litestream_image=environ.get("MATRIARCH_LITESTREAM_IMAGE") or _LITESTREAM_IMAGE,
        watch_namespace=environ.get("MATRIARCH_WATCH_NAMESPACE", ""),
        namespace=environ.get("MATRIARCH_NAMESPACE") or "matriarch-system",
        pod_name=environ.get("MATRIARCH_POD_NAME") or socket.gethostname(),
        updates_at_once=int(at_once),
    )
