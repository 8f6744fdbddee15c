"""A kubectl wrapper, and waits with timeouts that report the last observed state.

The demo, the benchmarks and the end-to-end tests use the product through this and nothing else, as a user would:
they apply manifests, read objects and Secrets, and connect to what a Secret names.
"""

from __future__ import annotations

import base64
import contextlib
import json
import shutil
import subprocess
import time
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import urlsplit

from dev.clients import reads
from dev.host import CACHE, DevError

Object = dict[str, Any]
POLL = 0.25  # seconds
T = TypeVar("T")


class KubectlError(DevError):
    """kubectl failed. `stderr` holds its error output."""

    def __init__(self, message: str, stderr: str) -> None:
        super().__init__(message)
        self.stderr = stderr


def kubectl_command() -> list[str]:
    """The machine's kubectl, else the one inside the local Kubernetes' binary."""
    executable = shutil.which("kubectl")
    return [executable] if executable else [str(CACHE / "bin" / "kubebox"), "kubectl"]


def shell_exports(kubeconfig: Path) -> list[str]:
    """Return the shell commands that point `kubectl` at this cluster."""
    path = [] if shutil.which("kubectl") else [f'export PATH="$PATH:{CACHE / "bin"}"']
    return [*path, f"export KUBECONFIG={kubeconfig}"]


@dataclass(frozen=True, slots=True)
class Kubectl:
    """One cluster, seen through a kubeconfig."""

    kubeconfig: Path

    def run(self, *arguments: object, stdin: str | None = None, timeout: float = 60.0) -> str:
        """Return kubectl's output. Raises KubectlError on failure or after `timeout` seconds."""
        words = [str(a) for a in arguments]
        command = [*kubectl_command(), "--kubeconfig", str(self.kubeconfig), *words]
        shown = f"kubectl {' '.join(words)}"
        try:
            result = subprocess.run(command, input=stdin, text=True, capture_output=True, timeout=timeout, check=False)
        except subprocess.TimeoutExpired as e:
            raise KubectlError(f"`{shown}` has not ended after {timeout:.0f} s", "") from e
        if result.returncode:
            stderr = result.stderr.strip()
            raise KubectlError(f"`{shown}` failed: {stderr[-2000:]}", stderr)
        return result.stdout

    def get(self, kind: str, name: str, namespace: str | None = None) -> Object | None:
        """Return the object, or None if it does not exist."""
        with contextlib.suppress(reads.NeedsKubectl):
            return reads.of(self.kubeconfig).get(kind, name, namespace)
        text = self.run("get", kind, name, *_scope(namespace), "--ignore-not-found", "-o", "json")
        resource: Object | None = json.loads(text) if text.strip() else None
        return resource

    def require(self, kind: str, name: str, namespace: str | None = None) -> Object:
        """Return the object. Raises DevError if it does not exist."""
        resource = self.get(kind, name, namespace)
        if resource is None:
            location = f" in namespace {namespace}" if namespace else ""
            raise DevError(f"{kind}/{name} is not there{location}")
        return resource

    def list(self, kind: str, namespace: str | None = None, labels: str = "") -> list[Object]:
        """All objects of a kind, in one namespace or in all."""
        with contextlib.suppress(reads.NeedsKubectl):
            return reads.of(self.kubeconfig).list(kind, namespace, labels)
        scope = _scope(namespace) or ["--all-namespaces"]
        chosen = ["-l", labels] if labels else []
        items: list[Object] = json.loads(self.run("get", kind, *scope, *chosen, "-o", "json"))["items"]
        return items

    def apply(self, *objects: Object | Path, namespace: str | None = None, dry_run: bool = False) -> str:
        """Apply manifests or files. Raises KubectlError if the API server rejects one."""
        outputs = []
        flags = ["--dry-run=server"] if dry_run else []
        files = [o for o in objects if isinstance(o, Path)]
        plain = [o for o in objects if not isinstance(o, Path)]
        if plain:
            text = json.dumps({"apiVersion": "v1", "kind": "List", "items": plain})
            outputs.append(self.run("apply", *_scope(namespace), *flags, "-f", "-", stdin=text))
        outputs.extend(self.run("apply", *_scope(namespace), *flags, "-f", f) for f in files)
        return "".join(outputs)

    def patch(self, kind: str, name: str, namespace: str, change: Object) -> None:
        """A merge patch of the main resource."""
        self.run("patch", kind, name, "-n", namespace, "--type", "merge", "-p", json.dumps(change))

    def delete(self, kind: str, name: str, namespace: str | None = None, *flags: str, timeout: float = 120.0) -> None:
        """Delete the object if it exists, and wait until it is gone."""
        self.run("delete", kind, name, *_scope(namespace), "--ignore-not-found", *flags, timeout=timeout)

    def delete_definitions(self, *selection: object, timeout: float = 120.0) -> None:
        """Deletes the CRDs that `selection` names in kubectl's syntax, and waits until they are gone.

        After a write conflict, the API server's finalizer can leave a CRD terminating for five minutes. Any change to
        the CRD queues it again, so those that remain are annotated.
        """
        self.run("delete", *selection, "--ignore-not-found", "--wait=false")

        def gone() -> bool:
            remaining = self.run("get", *selection, "--ignore-not-found", "-o", "name").split()
            if remaining:
                self.run("annotate", *remaining, "--overwrite", f"test.matriarch.dev/retry={time.time()}")
            return not remaining

        wait("the deletion of the CRDs", gone, timeout=timeout, poll=1)

    def secret(self, name: str, namespace: str) -> Mapping[str, str]:
        """A Secret's values as text."""
        data = self.require("secret", name, namespace).get("data", {})
        return {key: base64.b64decode(value).decode() for key, value in data.items()}

    def resolve(self, uri: str) -> dict[str, str]:
        """Map the URI's host to its Service's address, because this machine may not use the cluster's DNS."""
        host = urlsplit(uri).hostname or ""
        service, _, rest = host.partition(".")
        namespace = rest.partition(".")[0]
        resource = self.require("service", service, namespace)
        return {host: resource["spec"]["clusterIP"]}


def _scope(namespace: str | None) -> list[str]:
    return ["-n", namespace] if namespace else []


def wait(
    what: str,
    seen: Callable[[], T | None],
    *,
    timeout: float,
    poll: float = POLL,
    show: Callable[[], str] | None = None,
    tick: Callable[[float], None] | None = None,
    error: type[DevError] = DevError,
) -> T:
    """Calls `seen` until it returns something true, and returns that.

    A KubectlError is retried. After `timeout` seconds, raises `error` with the last error and the output of `show`.
    `tick` receives the elapsed seconds, for progress reports.
    """
    started = time.monotonic()
    last = ""
    while True:
        try:
            result = seen()
            last = ""
        except KubectlError as e:
            result = None
            last = f"; last error: {e}"
        if result:
            return result
        waited = time.monotonic() - started
        if waited > timeout:
            raise error(f"{what}: not after {timeout:.0f} s{last}{_shown(show)}")
        if tick:
            tick(waited)
        time.sleep(poll)


def _shown(show: Callable[[], str] | None) -> str:
    if show is None:
        return ""
    try:
        return f"\n{show()}"
    except KubectlError as e:
        return f"; {e}"


def condition(found: Object | None, kind: str) -> Object:
    """A condition of an object's status, {} when it has none of that type."""
    conditions: Iterable[Object] = (found or {}).get("status", {}).get("conditions", [])
    return next((c for c in conditions if c.get("type") == kind), {})


def has_condition(found: Object | None, kind: str, status: str = "True") -> bool:
    """Return whether a condition has this status for the current generation."""
    current = condition(found, kind)
    generation = (found or {}).get("metadata", {}).get("generation")
    return current.get("status") == status and current.get("observedGeneration", generation) == generation
