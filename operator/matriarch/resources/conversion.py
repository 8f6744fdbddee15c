"""Derive the spec of a multi-primary or sharded cluster from that of an ordinary one. Pure."""

from __future__ import annotations

import copy
from typing import Any

from matriarch.common.topology_limits import UNSUPPORTED

Object = dict[str, Any]

_ADVICE = {
    "pooler": "Give clients the Secret's direct URI, and check max_connections.",
    "tls": "Give clients the new Secret's ca.crt.",
}


def converted_spec(source: Object, replication: Object) -> tuple[Object, list[str]]:
    """Return the new spec, and a message for each setting that it lacks because the mode refuses it."""
    spec = copy.deepcopy(source)
    notes = []
    for path, cause in UNSUPPORTED.items():
        section, _, name = path.rpartition(".")
        if (spec.get(section, {}) if section else spec).pop(name, None) is not None:
            notes.append(f"spec.{path} is left out, because {cause}. {_ADVICE.get(path, '')}".strip())
    spec["replication"] = spec.get("replication", {}) | replication
    if spec["replication"].get("sync", {}).get("mode") == "async":
        del spec["replication"]["sync"]
        notes.append("spec.replication.sync is left out: members replicate synchronously, so commits take longer.")
    return spec, notes
