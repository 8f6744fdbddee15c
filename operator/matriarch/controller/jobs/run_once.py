"""A Backup or a Restore is done once, also where it was saved with its namespace and comes back without its status.

Whether one is over stands in its status, which tools that save and bring back resources leave out: every Restore in
place of the past would then replace the database again. So the object is marked before anything is done for it.
"""

from __future__ import annotations

from matriarch.controller.env import Env
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.kube.client import Object

BEGUN = "matriarch.dev/begun"
"""Annotation: name and uid of the object for which the work began. Another name stands for a copy, which is done."""


def again(found: Object) -> Verdict | None:
    """Why nothing is done for this object: it was, under an earlier one of its name."""
    metadata = found["metadata"]
    before, _, earlier = _begun(found).partition("/")
    if before != metadata["name"] or earlier == metadata["uid"]:
        return None
    message = (
        f"This {found['kind']} was made before, and came back without its status, as with a copy of the namespace: it "
        f"is not done a second time. If that is wanted, make one of another name, or without the annotation {BEGUN}."
    )
    return Verdict(Readiness.STALLED, "Recreated", message)


async def mark(env: Env, found: Object) -> Object:
    """Note on the object that its work begins, and return it as it is then."""
    metadata = found["metadata"]
    if _begun(found).partition("/")[0] == metadata["name"]:
        return found
    begun = f"{metadata['name']}/{metadata['uid']}"
    change = {"metadata": {"uid": metadata["uid"], "annotations": {BEGUN: begun}}}
    return await env.kube.patch(found["kind"], metadata["namespace"], metadata["name"], change)


def _begun(found: Object) -> str:
    return str((found["metadata"].get("annotations") or {}).get(BEGUN) or "")
