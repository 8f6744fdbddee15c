"""Pod placement: `spec.scheduling` and `spec.pooler.scheduling` of a DatabaseCluster."""

from __future__ import annotations

from typing import Annotated, ClassVar, Literal

from pydantic import Field

from matriarch.api.cluster.metadata import LABEL_KEY, Labels, LabelValue
from matriarch.api.model import LIST_ATOMIC, Int64, Model, ObjectName, Rule, list_map

_SHORT_LIST = Field(min_length=1, max_length=16, json_schema_extra=LIST_ATOMIC)


class Toleration(Model):
    """A toleration, as in a Pod."""

    key: Annotated[str, Field(max_length=316)] | None = None
    """Taint key. If unset, `Exists` matches all keys."""
    operator: Literal["Exists", "Equal"] | None = None
    """Defaults to `Equal`."""
    value: Annotated[str, Field(max_length=63)] | None = None
    """Taint value. Omit with `Exists`."""
    effect: Literal["NoSchedule", "PreferNoSchedule", "NoExecute"] | None = None
    """Defaults to all effects."""
    toleration_seconds: Int64 | None = None
    """How long to tolerate a `NoExecute` taint. Defaults to forever."""


class Spread(Model):
    """Spreads instances across a topology."""

    topology_key: Annotated[str, Field(min_length=1, max_length=316)]
    """A node label, such as `kubernetes.io/hostname` or `topology.kubernetes.io/zone`."""
    rule: Literal["required", "preferred"] | None = None
    """Defaults to `preferred`. With `required`, an instance without a free domain stays Pending."""


class NodeRequirement(Model):
    """A condition on a node label."""

    key: Annotated[str, Field(max_length=316, pattern=LABEL_KEY)]
    """The label."""
    operator: Literal["In", "NotIn", "Exists", "DoesNotExist", "Gt", "Lt"]
    """The comparison."""
    values: Annotated[list[LabelValue], Field(max_length=64, json_schema_extra=LIST_ATOMIC)] | None = None
    """The values to compare with."""

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel="!has(self.values) || self.values.size() == 0 ? self.operator in ['Exists', 'DoesNotExist'] :"
            " self.operator in ['In', 'NotIn'] ||"
            " self.operator in ['Gt', 'Lt'] && self.values.size() == 1 && self.values[0].matches('^[0-9]+$')",
            message="values do not fit the operator: give In and NotIn at least one, Gt and Lt one integer, and the "
            "others none",
            broken=lambda r: not _fits(r.operator, r.values or []),
        ),
    )


def _fits(operator: str, values: list[str]) -> bool:
    if operator in ("Gt", "Lt"):
        return len(values) == 1 and values[0].isdecimal()
    return bool(values) == (operator in ("In", "NotIn"))


class NodeTerm(Model):
    """A set of nodes."""

    match_expressions: Annotated[list[NodeRequirement], _SHORT_LIST]
    """A node must match all."""


class RequiredNodes(Model):
    """Nodes that Pods must run on."""

    node_selector_terms: Annotated[list[NodeTerm], _SHORT_LIST]
    """A node must match one."""


class PreferredNodes(Model):
    """Nodes that Pods prefer."""

    weight: Annotated[int, Field(ge=1, le=100)]
    """Added to a matching node's score."""
    preference: NodeTerm


class NodeAffinity(Model):
    """Node affinity, as in a Pod, but without `matchFields`."""

    required_during_scheduling_ignored_during_execution: RequiredNodes | None = None
    preferred_during_scheduling_ignored_during_execution: (
        Annotated[list[PreferredNodes], Field(max_length=16, json_schema_extra=LIST_ATOMIC)] | None
    ) = None
    """Nodes that Pods prefer."""


class LabelRequirement(Model):
    """A condition on a label."""

    key: Annotated[str, Field(max_length=316, pattern=LABEL_KEY)]
    """The label."""
    operator: Literal["In", "NotIn", "Exists", "DoesNotExist"]
    """The comparison."""
    values: Annotated[list[LabelValue], Field(max_length=64, json_schema_extra=LIST_ATOMIC)] | None = None
    """For `In` and `NotIn`."""

    rules: ClassVar[tuple[Rule, ...]] = (
        Rule(
            cel="(has(self.values) && self.values.size() > 0) == (self.operator in ['In', 'NotIn'])",
            message="values do not fit the operator: give In and NotIn at least one, and the others none",
            broken=lambda r: not _fits(r.operator, r.values or []),
        ),
    )


class LabelSelector(Model):
    """A label selector."""

    match_labels: Labels | None = None
    """All must match."""
    match_expressions: Annotated[list[LabelRequirement], _SHORT_LIST] | None = None
    """All must match."""


class NamespaceSelector(Model):
    """Namespaces by label. `{}` selects all."""

    match_labels: Labels | None = None
    """All must match."""


class PodTerm(Model):
    """A set of Pods."""

    label_selector: LabelSelector
    topology_key: Annotated[str, Field(max_length=316, pattern=LABEL_KEY)]
    """A node label."""
    namespaces: Annotated[list[ObjectName], _SHORT_LIST] | None = None
    """Defaults to the cluster's."""
    namespace_selector: NamespaceSelector | None = None


class PreferredPods(Model):
    """A weighted term."""

    weight: Annotated[int, Field(ge=1, le=100)]
    """The term's share of a node's score."""
    pod_affinity_term: PodTerm


class PodAffinity(Model):
    """Rules about other Pods, as in a Pod."""

    required_during_scheduling_ignored_during_execution: Annotated[list[PodTerm], _SHORT_LIST] | None = None
    """All must hold."""
    preferred_during_scheduling_ignored_during_execution: Annotated[list[PreferredPods], _SHORT_LIST] | None = None
    """Preferences."""


class Scheduling(Model):
    """Where the cluster's Pods run, including Jobs."""

    node_selector: Annotated[dict[str, Annotated[str, Field(max_length=63)]], Field(max_length=16)] | None = None
    """Labels that a node must have."""
    node_affinity: NodeAffinity | None = None
    pod_affinity: PodAffinity | None = None
    """Pods to run near, as in a Pod."""
    pod_anti_affinity: PodAffinity | None = None
    """Pods to stay away from, in addition to `spread`."""
    tolerations: Annotated[list[Toleration], Field(max_length=16, json_schema_extra=LIST_ATOMIC)] | None = None
    """Tolerations of the Pods."""
    spread: Annotated[list[Spread], Field(max_length=4, json_schema_extra=list_map("topologyKey"))] | None = None
    """By default, instances prefer different nodes."""
    priority_class_name: ObjectName | None = None
    """PriorityClass of the Pods."""
