"""A resource recreated under the same name does not run again, but a copy under another name does."""

from __future__ import annotations

from typing import Any

from matriarch.controller.jobs import run_once


class Kube:
    def __init__(self) -> None:
        self.patched: list[dict[str, Any]] = []

    async def patch(self, kind: str, namespace: str, name: str, change: dict[str, Any]) -> dict[str, Any]:
        self.patched.append(change)
        annotations = change["metadata"]["annotations"]
        return {
            "kind": kind,
            "metadata": {"name": name, "namespace": namespace, "uid": "u1", "annotations": annotations},
        }


class Env:
    def __init__(self) -> None:
        self.kube = Kube()


def restore(name: str = "back", uid: str = "u1", **annotations: str) -> dict[str, Any]:
    return {
        "kind": "Restore",
        "metadata": {"name": name, "namespace": "prod", "uid": uid, "annotations": annotations},
    }


async def test_a_copy_without_its_status_is_not_done_again() -> None:
    env: Any = Env()
    marked = await run_once.mark_started(env, restore())
    assert env.kube.patched[0]["metadata"]["uid"] == "u1", "never on another object of this name"
    assert run_once.detect_recreation(marked) is None
    assert await run_once.mark_started(env, marked) is marked
    assert len(env.kube.patched) == 1

    copy = {**marked, "metadata": {**marked["metadata"], "uid": "u2"}}
    refused = run_once.detect_recreation(copy)
    assert refused is not None
    assert refused.reason == "Recreated"
    assert await run_once.mark_started(env, copy) is copy
    assert len(env.kube.patched) == 1

    renamed = {**copy, "metadata": {**copy["metadata"], "name": "back-2"}}
    assert run_once.detect_recreation(renamed) is None
    await run_once.mark_started(env, renamed)
    assert len(env.kube.patched) == 2
