"""Build the Kubernetes objects of a translation."""

from __future__ import annotations

from typing import Any

Object = dict[str, Any]


def manifest(kind: str, name: str, **content: Any) -> Object:
    version = "v1" if kind == "Secret" else "matriarch.dev/v1alpha1"
    return {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **content}
