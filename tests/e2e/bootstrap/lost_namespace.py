"""Delete a namespace, and keep what a rebuild needs."""

from __future__ import annotations

import base64
import os

from dev.clients.kubectl import Object
from dev.clients.product import Cluster

TIMEOUT = 600.0


def core_object(kind: str, name: str, **fields: object) -> Object:
    return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, **fields}


def new_key() -> Object:
    return core_object("Secret", "key", stringData={"key": base64.b64encode(os.urandom(32)).decode()})


def lose_namespace(shop: Cluster) -> None:
    shop.kubectl.delete("namespace", shop.namespace, timeout=TIMEOUT)
    shop.kubectl.apply(core_object("Namespace", shop.namespace))
