"""Dump a cluster's resources, events and Pod logs for diagnosing a failure.

Secrets are never written, only their names.
"""

from __future__ import annotations

import json
from pathlib import Path

from dev.clients.kubectl import Kubectl, KubectlError

KINDS = (
    *("databasecluster", "backup", "backupschedule", "restore"),
    *("pod", "persistentvolumeclaim", "lease", "endpointslice", "job", "service", "configmap", "poddisruptionbudget"),
)


def dump(kubectl: Kubectl, namespaces: list[str], folder: Path) -> None:
    """Dump these namespaces below `folder`. If something cannot be read, its file holds the error."""
    for namespace in namespaces:
        namespace_folder = folder / namespace
        namespace_folder.mkdir(parents=True, exist_ok=True)
        for kind in KINDS:
            _write(namespace_folder / f"{kind}.yaml", kubectl, "get", kind, "-n", namespace, "-o", "yaml")
        _write(namespace_folder / "secrets.txt", kubectl, "get", "secret", "-n", namespace, "-o", "name")
        _write(
            namespace_folder / "events.txt",
            kubectl,
            "get",
            "events",
            "-n",
            namespace,
            "--sort-by=.lastTimestamp",
            "-o",
            "wide",
        )
        for pod in _pods(kubectl, namespace):
            _write(namespace_folder / f"{pod}.describe.txt", kubectl, "describe", "pod", pod, "-n", namespace)
            logs = ("logs", pod, "-n", namespace, "--all-containers", "--timestamps")
            _write(namespace_folder / f"{pod}.log", kubectl, *logs)
            _write(namespace_folder / f"{pod}.previous.log", kubectl, *logs, "--previous")
    _write(folder / "nodes.txt", kubectl, "describe", "nodes")


def _pods(kubectl: Kubectl, namespace: str) -> list[str]:
    try:
        pods = json.loads(kubectl.run("get", "pod", "-n", namespace, "-o", "json"))["items"]
    except KubectlError:
        return []
    return [pod["metadata"]["name"] for pod in pods]


def _write(path: Path, kubectl: Kubectl, *arguments: str) -> None:
    try:
        text = kubectl.run(*arguments, timeout=30)
    except KubectlError as e:
        if path.name.endswith(".previous.log"):
            return
        text = f"{e}\n"
    path.write_text(text)
