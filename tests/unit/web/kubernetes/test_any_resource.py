"""Every response can be built from resources with all fields of their CRD, and without any one that is optional."""

from __future__ import annotations

import functools
from collections.abc import Iterator
from datetime import UTC, datetime
from typing import Any

import pytest
import yaml

from dev.host import PROJECT
from matriarch.kube.client import Object
from matriarch.kube.kinds import GROUP, KINDS
from matriarch.web import health, responses
from matriarch.web.kubernetes import clusters, events, recovery

OWN_KINDS = [name for name, kind in KINDS.items() if kind.group == GROUP]
TEXT = "1Gi"  # every string, so that all references match and all sizes are valid
TIME = "2026-03-01T02:00:00Z"
METADATA = {"name": TEXT, "namespace": "shop", "generation": 1, "creationTimestamp": TIME}


@functools.cache
def schema_of(kind: str) -> Object:
    crd = yaml.load((PROJECT / f"crds/{GROUP}_{KINDS[kind].plural}.yaml").read_text(), yaml.CSafeLoader)
    schema = crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]
    schema["properties"]["status"]["properties"]["phase"]["enum"] = ["Complete", "Failed", "Running"]
    return schema


def variants(schema: Object) -> Iterator[Any]:
    """Yield a value with every field, and then those that differ from it in one place."""
    if "enum" in schema:
        yield from schema["enum"]
    elif schema.get("type") == "object":
        fields = {name: list(variants(field)) for name, field in schema.get("properties", {}).items()}
        yield (full := {name: values[0] for name, values in fields.items()})
        yield {name: full[name] for name in schema.get("required", ())}
        for name, values in fields.items():
            yield from (full | {name: value} for value in values[1:])
            if name not in schema.get("required", ()):
                yield {key: value for key, value in full.items() if key != name}
    elif schema.get("type") == "array":
        yield from ([item] for item in variants(schema["items"]))
        yield []
    else:
        text = TIME if schema.get("format") == "date-time" else TEXT
        yield from {"integer": [1, 0], "number": [0.5], "boolean": [False, True]}.get(schema.get("type"), [text])


def resources(kind: str) -> Iterator[Object]:
    return (variant | {"kind": kind, "metadata": METADATA} for variant in variants(schema_of(kind)))


class Namespace(dict[str, Object]):
    """One resource of each kind, with one Event each."""

    async def list(self, kind: str, _: str, keep: Any) -> Any:
        about = ({"metadata": METADATA, "involvedObject": {"kind": kind_name, "name": TEXT}} for kind_name in self)
        return [*filter(None, map(keep, about if kind == "Event" else [self[kind]]))]


@pytest.mark.parametrize("kind", OWN_KINDS)
async def test_no_response_fails(kind: str) -> None:
    found = Namespace({kind_name: next(resources(kind_name)) for kind_name in OWN_KINDS})
    for resource in resources(kind):
        found[kind] = resource
        cluster = found["DatabaseCluster"]
        backups, schedules, restores = ([found[kind_name]] for kind_name in ("Backup", "BackupSchedule", "Restore"))
        overview = clusters.overview(cluster)
        documents = (
            health.database_health(overview),
            health.replication_health(overview),
            recovery.recovery(TEXT, TEXT, cluster, backups, schedules, restores),
            responses.health(cluster, schedules, datetime.now(UTC)),
            responses.migrations(cluster, [found["Migration"]]),
            *responses.backups(backups, restores, schedules, 1)["backups"],
        )
        assert [document["cluster"] for document in documents] == [TEXT] * 6
        assert len((await events.list_events(found, "shop", TEXT, 100))["events"]) == len(OWN_KINDS)
