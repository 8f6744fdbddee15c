"""Run each Backup and Restore only once, even if it is restored from a copy of its namespace.

Only the status records that the work has finished, and tools that save and restore Kubernetes resources omit it. Every
past in-place Restore would then replace the database again. The object is therefore annotated before any work starts.
"""

from __future__ import annotations

from matriarch.controller.env import Env
from matriarch.decide.objects import Manifest
from matriarch.decide.verdict import Verdict
from matriarch.kube.client import Object

BEGUN = "matriarch.dev/begun"
"""The annotation with the name and uid of the object for which work began.

An object with a different name is a deliberate copy, and is run.
"""


def detect_recreation(resource: Manifest) -> Verdict | None:
    """Return a `Recreated` verdict if the work already began for an earlier object of the same name."""
    metadata = resource["metadata"]
    before, _, earlier = _begun(resource).partition("/")
    if before != metadata["name"] or earlier == metadata["uid"]:
        return None
    message = (
        f"This {resource['kind']} has already run and was recreated without its status, for example from a copy "
        "of the namespace, so it does not run again. To repeat it, create one with another name or without "
        f"the annotation {BEGUN}."
    )
    return Verdict.stalled("Recreated", message)


async def mark_started(env: Env, resource: Object) -> Object:
    """Annotate the object to record that its work begins, and return the updated object."""
    metadata = resource["metadata"]
    if _begun(resource).partition("/")[0] == metadata["name"]:
        return resource
    begun = f"{metadata['name']}/{metadata['uid']}"
    change = {"metadata": {"uid": metadata["uid"], "annotations": {BEGUN: begun}}}
    return await env.kube.patch(resource["kind"], metadata["namespace"], metadata["name"], change)


def _begun(resource: Manifest) -> str:
    return str((resource["metadata"].get("annotations") or {}).get(BEGUN) or "")
