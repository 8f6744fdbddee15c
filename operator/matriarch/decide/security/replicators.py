"""Find keys that a Secret replicator may copy to other namespaces. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from matriarch.decide.security.facts import Object, SecurityFacts
from matriarch.reports.insights import Finding

# The annotations and labels with which each tool's source Secret opts in. Those of a copy are different.
_SOURCE_MARKS = frozenset(
    {
        "reflector.v1.k8s.emberstack.com/reflection-allowed",
        "replicator.v1.mittwald.de/replicate-to",
        "replicator.v1.mittwald.de/replicate-to-matching",
        "replicator.v1.mittwald.de/replication-allowed",
        "kubed.appscode.com/sync",  # also Config Syncer's
        "synator/sync",
        "generate.kyverno.io/clone-source",
        "propagate.hnc.x-k8s.io/all",
        "propagate.hnc.x-k8s.io/select",
        "propagate.hnc.x-k8s.io/treeSelect",
        "accurate.cybozu.com/propagate",
    }
)


def key_secret_names(cluster: Object, backups: Sequence[Object]) -> set[str]:
    """Return the Secrets that can hold the cluster's CA, or a key of its present or earlier backups."""
    metadata = cluster["metadata"]
    parent = (metadata.get("labels") or {}).get("matriarch.dev/parent", metadata["name"])
    settings = cluster["spec"].get("backup") or {}
    holders = [section.get("encryption") or {} for section in (settings, *(settings.get("stores") or ()))]
    holders += [backup.get("status") or {} for backup in backups]
    named = {holder["keySecret"]["name"] for holder in holders if holder.get("keySecret")}
    return {f"{metadata['name']}-ca", f"{parent}-ca", f"{metadata['name']}-backup-key", *named}


def replicated_keys(facts: SecurityFacts) -> Iterator[Finding]:
    for metadata in facts.key_secrets:
        if marks := _marks({**(metadata.get("labels") or {}), **(metadata.get("annotations") or {})}):
            yield Finding(
                "replicated-key",
                "critical",
                metadata["name"],
                f"A replicator may copy the key in the Secret {metadata['name']} to other namespaces",
                "Add `secret: app` to the entry in spec.metadata, or remove the annotation or label from the Secret. "
                "Then delete the copies, and replace the key if others could read them.",
                {"marks": ", ".join(marks)},
            )


def _marks(entries: Mapping[str, str]) -> list[str]:
    return sorted(key for key, value in entries.items() if key in _SOURCE_MARKS and value.lower() != "false")
