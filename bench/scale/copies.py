"""Copy a namespace of clusters directly in etcd, for `many_clusters.py`.

Creating a cluster costs the API server most of a CPU second, which the benchmark does not measure. The controller
therefore creates only the first namespace. The API server reads the copies like any stored object, and the controller
finds them as a new leader would.
"""

from __future__ import annotations

import base64
import json
import uuid
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import aiohttp

from bench.scale.controller import IMAGE
from matriarch.api.cluster.defaults import fill
from matriarch.common import pki
from matriarch.controller.cluster.gather import LISTED
from matriarch.controller.cluster.spec import parse
from matriarch.kube.client import Kube, Object
from matriarch.kube.kinds import GROUP, KINDS
from matriarch.resources import names
from matriarch.resources.blueprint import Blueprint
from matriarch.resources.pod import pod_hash

_OBJECTS_PER_TRANSACTION = 100  # objects; etcd allows 128 operations
_REFERRED_TO = ("DatabaseCluster", "Lease", "PersistentVolumeClaim")  # their UIDs also appear in other fields
_FOLDERS = {"Service": "services/specs", "DatabaseCluster": f"{GROUP}/databaseclusters"}


async def read_namespace(kube: Kube, namespace: str) -> list[Object]:
    return [obj for kind in (*LISTED, "Lease", "DatabaseCluster") for obj in await kube.list(kind, namespace)]


def copy_objects(objects: list[Object], namespace: str, addresses: Iterator[str]) -> list[Object]:
    """Return the objects for another namespace, with their own UIDs, certificates, Pod addresses and Pod hashes."""
    source = objects[0]["metadata"]["namespace"]
    text = json.dumps(objects)
    for obj in objects:
        if obj["kind"] in _REFERRED_TO:
            text = text.replace(obj["metadata"]["uid"], str(uuid.uuid4()))
    copies: list[Object] = json.loads(text.replace(source, namespace))
    secrets = {obj["metadata"]["name"]: obj for obj in copies if obj["kind"] == "Secret"}
    clusters = (parse(obj) for obj in copies if obj["kind"] == "DatabaseCluster")
    blueprints = {c.name: Blueprint(c, fill(c.name, c.spec), IMAGE, "IPv4", IMAGE) for c in clusters}
    for obj in copies:
        del obj["metadata"]["resourceVersion"]
        if obj["kind"] not in _REFERRED_TO:
            obj["metadata"]["uid"] = str(uuid.uuid4())
        if obj["kind"] == "Service":
            obj["spec"] |= {"clusterIP": "None", "clusterIPs": ["None"]}  # an address would have to be allocated
        elif obj["kind"] == "Pod":
            metadata = obj["metadata"]
            blueprint = blueprints[metadata["labels"][names.CLUSTER_LABEL]]
            metadata["annotations"][names.POD_HASH] = pod_hash(blueprint, metadata["name"])
            if "podIP" in obj["status"]:
                obj["status"] |= {"podIP": (address := next(addresses)), "podIPs": [{"ip": address}]}
        elif obj["kind"] == "Secret":
            obj["data"] = {key: _encode(pki.text(obj, key).replace(source, namespace)) for key in obj["data"]}
            if instance := obj["metadata"]["labels"].get(names.INSTANCE_LABEL):
                authority = secrets[names.authority(obj["metadata"]["labels"][names.CLUSTER_LABEL])]
                obj["data"] |= _reissue(obj, instance, authority, source, namespace)
    return copies


def _reissue(secret: Object, instance: str, authority: Object, source: str, namespace: str) -> dict[str, str]:
    before = pki.describe(pki.text(secret, "tls.crt"))
    assert before is not None
    hosts = sorted(host.replace(source, namespace) for host in before.hosts)
    signer = pki.Pair(pki.text(authority, "tls.crt"), pki.text(authority, "tls.key"))
    pair = pki.issue(signer, instance, hosts, datetime.now(UTC), server=True)
    return {"tls.crt": _encode(pair.certificate), "tls.key": _encode(pair.key)}


async def store_objects(etcd_url: str, objects: list[Object]) -> None:
    for start in range(0, len(objects), _OBJECTS_PER_TRANSACTION):
        body = {"success": [_put(obj) for obj in objects[start : start + _OBJECTS_PER_TRANSACTION]]}
        timeout = aiohttp.ClientTimeout(total=60)
        async with aiohttp.request("POST", f"{etcd_url}/v3/kv/txn", json=body, timeout=timeout, raise_for_status=True):
            pass


def _put(obj: Object) -> dict[str, Any]:
    folder = _FOLDERS.get(obj["kind"], KINDS[obj["kind"]].plural)
    key = f"/registry/{folder}/{obj['metadata']['namespace']}/{obj['metadata']['name']}"
    return {"requestPut": {"key": _encode(key), "value": _encode(json.dumps(obj))}}


def _encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()
