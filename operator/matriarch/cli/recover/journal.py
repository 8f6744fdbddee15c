"""Record a recovery's plan and finished steps in a ConfigMap, so that a second run on any machine can continue it."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, field
from datetime import datetime
from typing import Any

from matriarch.common.errors import Refused
from matriarch.decide.recover.outcome import StepResult
from matriarch.decide.recover.steps import Action, Plan, RecoveryStep
from matriarch.kube.client import Kube, Object

_KEY = "journal.json"
_LABEL = "matriarch.dev/recovery-of"


@dataclass(slots=True, kw_only=True)
class Journal:
    cluster: str
    procedure: str
    arguments: dict[str, Any]
    """The options that shaped the plan, as JSON values."""
    plan: Plan
    results: list[StepResult] = field(default_factory=list)
    failure: str = ""
    """Why the plan cannot be continued."""
    resource_version: str | None = None

    @property
    def is_open(self) -> bool:
        return not self.failure and len(self.results) < len(self.plan.steps)


def journal_name(cluster: str, procedure: str) -> str:
    return f"{cluster}-recovery-{procedure}"


async def read_journal(kube: Kube, namespace: str, cluster: str, procedure: str) -> Journal | None:
    name = journal_name(cluster, procedure)
    config_map = await kube.get("ConfigMap", namespace, name)
    if config_map is None:
        return None
    try:
        return _decode(json.loads(config_map["data"][_KEY]), config_map["metadata"]["resourceVersion"])
    except (KeyError, TypeError, ValueError) as error:
        raise Refused(
            f"The ConfigMap {name} is not a recovery journal of this release. Delete or rename it.", reason="NameTaken"
        ) from error


async def write_journal(kube: Kube, namespace: str, journal: Journal) -> None:
    """Raises Conflict if another run has written the journal since this one read it."""
    document = asdict(journal)
    version = document.pop("resource_version")
    metadata = {
        "name": journal_name(journal.cluster, journal.procedure),
        "namespace": namespace,
        "labels": {_LABEL: journal.cluster},
        **({"resourceVersion": version} if version else {}),
    }
    data = {_KEY: json.dumps(document, indent=1, default=datetime.isoformat)}
    manifest = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": data}
    written = await (kube.replace(manifest) if version else kube.create(manifest))
    journal.resource_version = written["metadata"]["resourceVersion"]


def _decode(document: Object, resource_version: str) -> Journal:
    plan = document["plan"]
    plan |= {key: tuple(plan[key]) for key in ("findings", "warnings", "follow_up")}
    plan["steps"] = tuple(
        RecoveryStep(Action(step["action"]), step["subject"], step["details"]) for step in plan["steps"]
    )
    plan["since"] = datetime.fromisoformat(plan["since"])
    results = [
        StepResult(
            finished=datetime.fromisoformat(result["finished"]),
            loss_seconds=result["loss_seconds"],
            notes=tuple(result["notes"]),
        )
        for result in document["results"]
    ]
    return Journal(**{**document, "plan": Plan(**plan), "results": results, "resource_version": resource_version})
