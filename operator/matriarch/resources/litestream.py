"""Add Litestream to a SQLite cluster's Pod or to a Job.

An init container copies the static program out of Litestream's image. It then runs in the operator's own image, beside
the code that configures it and checks what it restores.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from matriarch.resources.blueprint import Object
from matriarch.resources.store_secrets import SecretFiles

CONTAINER = "litestream"
RUN_PATH = "/run/litestream"
"""An emptyDir with the program and the sidecar's state. `jobs/shipping_spec.py` defines the same path for the Pod."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SidecarSettings:
    litestream_image: str | None
    """None for the sidecar that ships changed pages."""
    spec: str
    """A ShippingSpec as JSON."""
    store_files: tuple[SecretFiles, ...] = ()
    claim: str | None = None
    """The PVC of a local store."""
    key_files: tuple[SecretFiles, ...] = ()
    labels: Mapping[str, str] = field(default_factory=dict)
    """Those that the store's cloud identity needs."""


def add_program(pod_spec: Object, image: str) -> None:
    """Make the program from `image` available in every container of the Pod."""
    mount = {"name": "litestream", "mountPath": RUN_PATH}
    first = pod_spec["containers"][0]
    pod_spec["volumes"].append({"name": "litestream", "emptyDir": {}})
    for container in pod_spec["containers"]:
        container["volumeMounts"].append(dict(mount))
    copy = {
        "name": "copy-litestream",
        "image": image,
        "imagePullPolicy": "IfNotPresent",
        "command": ["cp", "-f", "/usr/local/bin/litestream", RUN_PATH],
        "resources": first["resources"],
        "securityContext": first["securityContext"],
        "volumeMounts": [mount],
    }
    pod_spec.setdefault("initContainers", []).append(copy)
