"""Hold the scheduled jobs of a restored copy, and report whether they run. Pure.

A copy has its source's jobs, which may delete the rows that it was made to recover, or call other systems. The hold is
made of ordinary parameters in the new cluster's spec, so it changes no data and applies from the first start.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any

from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.database.libraries import PRELOADED_FOR, PRELOADED_FOR_UNKNOWN, decode_uses
from matriarch.decide.objects import Manifest, annotations_of
from matriarch.postgres.config.preload import EXTENSION_LIBRARIES, JOB_SWITCHES, libraries, library_name

RESTORED_FROM = "matriarch.dev/restored-from"
"""The annotation with the backup of a cluster that a Restore created."""
HOLD_PARAMETERS: Mapping[str, str] = dict(JOB_SWITCHES.values())


def hold_parameters(
    cluster: Manifest, requested: bool | None, overridden: Mapping[str, Any], *, is_rebuild: bool
) -> Mapping[str, str]:
    """Return the parameters to add to a new cluster. `overridden` are those that the Restore sets itself.

    A rebuild replaces a lost cluster with its latest data, so nothing else would run its jobs.
    """
    if requested is not None:
        return HOLD_PARAMETERS if requested else {}
    if is_rebuild:
        return {}
    return {key: value for key, value in _switches(cluster).values() if key not in overridden}


def describe_jobs(cluster: Manifest) -> str:
    """Return what happens to a copy's scheduled jobs, or "" if it has no scheduler."""
    held = _held(cluster)
    running = [scheduler for scheduler in _switches(cluster) if scheduler not in held]
    name = cluster["metadata"]["name"]
    sentences = []
    if running:
        sentences.append(f"Any scheduled jobs of {', '.join(running)} will run in {name}.")
    if held:
        patch = json.dumps({"spec": {"parameters": dict.fromkeys(held.values())}})
        release = f"kubectl patch dbc {name} -n {cluster['metadata']['namespace']} --type merge -p '{patch}'"
        sentences.append(f"Any scheduled jobs of {', '.join(held)} are held in {name}. To release them: `{release}`.")
    return " ".join(sentences)


def held_jobs(cluster: Manifest) -> Iterator[Condition]:
    """Report the hold of a restored cluster that is known to have a scheduler."""
    if RESTORED_FROM in annotations_of(cluster) and not _has_unknown_extensions(cluster) and _held(cluster):
        yield Condition(ConditionType.SCHEDULED_JOBS_HELD, "True", "RestoredCopy", describe_jobs(cluster))


def _has_unknown_extensions(cluster: Manifest) -> bool:
    return annotations_of(cluster).get(PRELOADED_FOR) == PRELOADED_FOR_UNKNOWN


def _switches(cluster: Manifest) -> Mapping[str, tuple[str, str]]:
    """Return the switch of each scheduler that the cluster may load."""
    if _has_unknown_extensions(cluster):
        return JOB_SWITCHES
    installed = {use.extension for use in decode_uses(annotations_of(cluster).get(PRELOADED_FOR))}
    preloaded = set(map(library_name, libraries(str(_parameters(cluster).get("shared_preload_libraries", "")))))
    return {
        name: switch
        for name, switch in JOB_SWITCHES.items()
        if name in installed or EXTENSION_LIBRARIES[name] in preloaded
    }


def _held(cluster: Manifest) -> dict[str, str]:
    """Return each held scheduler, with the parameter that holds it."""
    parameters = _parameters(cluster)
    return {name: key for name, (key, value) in _switches(cluster).items() if str(parameters.get(key)) == value}


def _parameters(cluster: Manifest) -> Mapping[str, Any]:
    return cluster["spec"].get("parameters") or {}
