"""A Git repository that Flux syncs, set up as `flux bootstrap` would."""

from dataclasses import dataclass
from pathlib import Path

import yaml

from dev.clients.kubectl import Kubectl, condition, has_condition, wait
from dev.host import run

NAMESPACE = "flux-system"
ROOT = "flux-system"  # the name of the source, and of the Kustomization that applies the others
TIMEOUT = 600


def kustomization(name, path, **spec):
    source = {"kind": "GitRepository", "name": ROOT}
    return {
        "apiVersion": "kustomize.toolkit.fluxcd.io/v1",
        "kind": "Kustomization",
        "metadata": {"name": name, "namespace": NAMESPACE},
        "spec": {"sourceRef": source, "path": path, "interval": "10m", "retryInterval": "10s", **spec},
    }


@dataclass(frozen=True)
class Repository:
    kubectl: Kubectl
    folder: Path

    def git(self, *arguments):
        author = ("-c", "user.name=test", "-c", "user.email=test@example.com")
        return run("git", "-C", self.folder, *author, *arguments).strip()

    def write(self, path, *manifests):
        (self.folder / path).write_text(yaml.safe_dump_all(manifests))

    def replace(self, path, old, new):
        text = (self.folder / path).read_text()
        assert old in text
        (self.folder / path).write_text(text.replace(old, new))

    def bootstrap(self, url):
        self.git("init", "--initial-branch=main")
        self.commit("First release")
        source = {
            "apiVersion": "source.toolkit.fluxcd.io/v1",
            "kind": "GitRepository",
            "metadata": {"name": ROOT, "namespace": NAMESPACE},
            "spec": {"url": url, "ref": {"branch": "main"}, "interval": "3s"},
        }
        self.kubectl.apply(source, kustomization(ROOT, "./clusters/production", prune=True))

    def commit(self, message):
        self.git("add", "--all")
        self.git("commit", "--message", message)

    def wait_applied(self, name):
        """Wait until a Kustomization is ready at the newest commit."""
        self._wait(name, "lastAppliedRevision", lambda found: has_condition(found, "Ready"))

    def wait_unhealthy(self, name):
        """Wait until a Kustomization has failed its health check at the newest commit."""
        self._wait(
            name, "lastAttemptedRevision", lambda found: condition(found, "Ready")["reason"] == "HealthCheckFailed"
        )

    def _wait(self, name, revision_field, predicate):
        revision = self.git("rev-parse", "HEAD")

        def reached():
            found = self.kubectl.get("kustomization", name, NAMESPACE) or {}
            return found.get("status", {}).get(revision_field, "").endswith(revision) and predicate(found)

        wait(f"Kustomization {name}", reached, timeout=TIMEOUT, poll=2, show=self.describe)

    def describe(self):
        kinds = "gitrepository,ocirepository,helmrelease,kustomization,pod"
        return self.kubectl.run("get", kinds, "--all-namespaces")
