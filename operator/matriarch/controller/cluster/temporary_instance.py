"""Add the instance that holds an extra copy while volumes are replaced (`decide/cluster/volume_replacement.py`)."""

from __future__ import annotations

from dataclasses import replace

from matriarch.decide.cluster.volume_replacement import can_add_instance
from matriarch.resources import names
from matriarch.resources.blueprint import Blueprint


def with_temporary_instance(blueprint: Blueprint) -> Blueprint:
    """Return the blueprint with one more instance if the status asks for it. The durability settings do not change.

    The instance votes only if commits would otherwise wait while a replica is re-cloned. As a cascading replica it can
    share a node with another instance, without that node holding two votes.
    """
    defaults = blueprint.defaults
    state = blueprint.cluster.status.storage
    electable = defaults.instances - len(defaults.delays) - len(defaults.cascading)
    if state is None or not state.temporary_instance or not can_add_instance(defaults.instances, electable):
        return blueprint
    name = names.instance(blueprint.name, defaults.instances + 1)
    votes = electable - 2 < max(defaults.sync.number, 1)
    cascading = defaults.cascading if votes else {**defaults.cascading, name: ""}
    return replace(
        blueprint,
        defaults=replace(defaults, instances=defaults.instances + 1, cascading=cascading),
        temporary_instance=name,
    )
