"""An application that deploys Migrations."""

from __future__ import annotations

import uuid
from dataclasses import dataclass

from dev.clients.kubectl import Kubectl, condition, has_condition, wait
from dev.clients.product import Cluster, resource

TIMEOUT = 420


@dataclass(frozen=True)
class Shop:
    kubectl: Kubectl
    namespace: str
    cluster: Cluster

    def apply(self, files=None, **spec):
        """Apply the Migration. `files` go into a new ConfigMap, as with Kustomize's generator."""
        if files is not None:
            name = f"files-{uuid.uuid4().hex[:6]}"
            data = {f"{key}.sql": sql for key, sql in files.items()}
            config_map = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data}
            self.kubectl.apply(config_map, namespace=self.namespace)
            spec["source"] = {"configMap": {"name": name}}
        self.kubectl.apply(resource("Migration", "shop", {"cluster": "shop", **spec}), namespace=self.namespace)

    def get(self):
        return self.kubectl.require("migration", "shop", self.namespace)

    def wait_until(self, what, test):
        def matching_migration():
            migration = self.get()
            return migration if test(migration) else None

        return wait(what, matching_migration, timeout=TIMEOUT, show=lambda: str(self.get()))

    def wait_finished(self, reason, *, run=None):
        """Wait for the end of the current spec's run, check its reason, and return the status."""

        def is_over(found):
            status = found["status"]
            current = status["observedGeneration"] == found["metadata"]["generation"]
            numbered = run is None or status.get("run", {}).get("number") == run
            return current and numbered and (has_condition(found, "Ready") or has_condition(found, "Stalled"))

        found = self.wait_until("the end of the run", is_over)
        assert condition(found, "Ready")["reason"] == reason, found["status"]
        return found["status"]

    def deploy(self, reason, files=None, **spec):
        self.apply(files, **spec)
        return self.wait_finished(reason)

    def annotate(self, annotation):
        self.kubectl.run("annotate", "--overwrite", "migration/shop", "-n", self.namespace, annotation)

    def columns(self):
        query = "SELECT attname FROM pg_attribute WHERE attrelid = 'item'::regclass AND attnum > 0 AND NOT attisdropped"
        return {row[0] for row in self.cluster.database().rows(query)}


def step_names(status):
    """Return the names of the steps, with "!" after each one that failed."""
    return [step["name"] + "!" if step["state"] == "failed" else step["name"] for step in status["steps"]]
