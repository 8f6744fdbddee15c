"""Build the RBAC objects for agents and Jobs.

An agent's access is limited to its cluster's own objects, except that it can list and watch all EndpointSlices and
write Events in the namespace. Jobs can read Backups and Restores and patch their status. Neither can read Secrets.
"""

from __future__ import annotations

import copy

from matriarch.resources import names
from matriarch.resources.blueprint import Blueprint, Object
from matriarch.resources.services import SERVICE_SUFFIXES


def access(blueprint: Blueprint, instances: tuple[str, ...]) -> list[Object]:
    """Build the ServiceAccounts, Roles and RoleBindings. `instances` includes both existing and desired ones."""
    return [*_granted(blueprint, blueprint.name, _agent_rules(blueprint, instances)), *job_access(blueprint)]


def job_access(blueprint: Blueprint) -> list[Object]:
    """Build the ServiceAccount, Role and RoleBinding of the cluster's Jobs."""
    return _granted(blueprint, names.backup_account(blueprint.name), _JOB_RULES)


def pooler_readiness_access(blueprint: Blueprint, pods: tuple[str, ...]) -> list[Object]:
    """Build the Role and RoleBinding with which the agents mark these pooler Pods as not ready."""
    if not pods:
        return []  # a rule without names would cover every Pod
    rules = [policy_rule("", "pods", ["get"], list(pods)), policy_rule("", "pods/status", ["patch"], list(pods))]
    metadata = blueprint.metadata(f"{names.pooler(blueprint.name)}.readiness")  # no cluster's name has a dot
    metadata["labels"] |= {"app.kubernetes.io/component": "pooler"}
    return bound_role(metadata, blueprint.name, rules)


def _agent_rules(blueprint: Blueprint, instances: tuple[str, ...]) -> list[Object]:
    slices = [*(f"{blueprint.name}-{suffix}" for suffix in SERVICE_SUFFIXES), *instances]
    return [
        # List and watch are granted for a single name, so agents must select by metadata.name.
        policy_rule("coordination.k8s.io", "leases", ["get", "list", "watch", "update", "patch"], [blueprint.name]),
        policy_rule("", "configmaps", ["get", "list", "watch"], [names.config(blueprint.name)]),
        policy_rule("discovery.k8s.io", "endpointslices", ["list", "watch"]),
        policy_rule("discovery.k8s.io", "endpointslices", ["get", "update", "patch"], slices),
        # OpenShift requires this permission for writing Pod addresses into an EndpointSlice.
        policy_rule("discovery.k8s.io", "endpointslices/restricted", ["create"], slices),
        policy_rule("", "pods", ["get", "patch"], list(instances)),
        policy_rule("", "events", ["create", "patch"]),
    ]


_JOB_RULES: list[Object] = [
    {"apiGroups": ["matriarch.dev"], "resources": ["backups", "restores"], "verbs": ["get"]},
    {"apiGroups": ["matriarch.dev"], "resources": ["backups/status", "restores/status"], "verbs": ["get", "patch"]},
]


def policy_rule(group: str, resource: str, verbs: list[str], only: list[str] | None = None) -> Object:
    rule: Object = {"apiGroups": [group], "resources": [resource], "verbs": verbs}
    if only is not None:
        rule["resourceNames"] = only
    return rule


def service_account(blueprint: Blueprint, name: str) -> Object:
    account = blueprint.metadata(name)
    if given := blueprint.cluster.spec.service_account_annotations:
        account["annotations"] = {**given, names.GIVEN: " ".join(sorted(given))}
    return {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": account}


def _granted(blueprint: Blueprint, name: str, rules: list[Object]) -> list[Object]:
    return [service_account(blueprint, name), *bound_role(blueprint.metadata(name), name, rules)]


def bound_role(metadata: Object, account: str, rules: list[Object]) -> list[Object]:
    rbac = "rbac.authorization.k8s.io"
    return [
        {"apiVersion": f"{rbac}/v1", "kind": "Role", "metadata": metadata, "rules": rules},
        {
            "apiVersion": f"{rbac}/v1",
            "kind": "RoleBinding",
            "metadata": copy.deepcopy(metadata),
            "roleRef": {"apiGroup": rbac, "kind": "Role", "name": metadata["name"]},
            "subjects": [{"kind": "ServiceAccount", "name": account, "namespace": metadata["namespace"]}],
        },
    ]
