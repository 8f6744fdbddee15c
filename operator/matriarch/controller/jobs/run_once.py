"""Run each Backup and Restore only once, even if it is restored from a copy of its namespace.

Only the status records that the work has finished, and tools that save and restore Kubernetes resources omit it. Every
past in-place Restore would then replace the database again. The object is therefore annotated before any work starts.
"""

from __future__ import annotations

from matriarch.controller.env import Env
from matriarch.decide.verdict import Verdict
from matriarch.kube.client import Object

BEGUN = "matriarch.dev/begun"
"""The annotation with the name and uid of the object for which work began.

An object with a different name is a deliberate copy, and is run.
"""


def detect_recreation(found: Object) -> Verdict | None:
    """Return a `Recreated` verdict if the work already began for an earlier object of the same name."""
    metadata = found["metadata"]
    before, _, earlier = _begun(found).partition("/")
    if before != metadata["name"] or earlier == metadata["uid"]:
        return None
    message = (
        f"This {found['kind']} has already run and was recreated without its status, for example from a copy "
        "of the namespace, so it does not run again. To repeat it, create one with another name or without "
        f"the annotation {BEGUN}."
    )
    return Verdict.stalled("Recreated", message)


async def mark_started(env: Env, found: Object) -> Object:
    """Annotate the object to record that its work begins, and return the updated object."""
    metadata = found["metadata"]
    if _begun(found).partition("/")[0] == metadata["name"]:
        return found
    begun = f"{metadata['name']}/{metadata['uid']}"
    change = {"metadata": {"uid": metadata["uid"], "annotations": {BEGUN: begun}}}
    return await env.kube.patch(found["kind"], metadata["namespace"], metadata["name"], change)


def _begun(found: Object) -> str:
    return str((found["metadata"].get("annotations") or {}).get(BEGUN) or "")
