"""Build the RBAC objects for agents and Jobs.

An agent's access is limited to its cluster's own objects, except that it can list and watch all EndpointSlices and
write Events in the namespace. Jobs can read Backups and Restores and patch their status. Neither can read Secrets.
"""

from __future__ import annotations

from matriarch.resources import names
from matriarch.resources.blueprint import Blueprint, Object
from matriarch.resources.services import SERVICE_SUFFIXES


def access(b: Blueprint, instances: tuple[str, ...]) -> list[Object]:
    """Build the ServiceAccounts, Roles and RoleBindings. `instances` includes both existing and desired ones."""
    return [*_granted(b, b.name, _agent_rules(b, instances)), *job_access(b)]


def job_access(b: Blueprint) -> list[Object]:
    """Build the ServiceAccount, Role and RoleBinding of the cluster's Jobs."""
    return _granted(b, names.backup_account(b.name), _JOB_RULES)


def pooler_readiness_access(b: Blueprint, pods: tuple[str, ...]) -> list[Object]:
    """Build the Role and RoleBinding with which the agents mark these pooler Pods as not ready."""
    if not pods:
        return []  # a rule without names would cover every Pod
    rules = [_rule("", "pods", ["get"], list(pods)), _rule("", "pods/status", ["patch"], list(pods))]
    made = _bound_role(b, f"{names.pooler(b.name)}.readiness", b.name, rules)  # no cluster's name has a dot
    for obj in made:
        obj["metadata"]["labels"] |= {"app.kubernetes.io/component": "pooler"}
    return made


def _agent_rules(b: Blueprint, instances: tuple[str, ...]) -> list[Object]:
    slices = [*(f"{b.name}-{suffix}" for suffix in SERVICE_SUFFIXES), *instances]
    return [
        # List and watch are granted for a single name, so agents must select by metadata.name.
        _rule("coordination.k8s.io", "leases", ["get", "list", "watch", "update", "patch"], [b.name]),
        _rule("", "configmaps", ["get", "list", "watch"], [names.config(b.name)]),
        _rule("discovery.k8s.io", "endpointslices", ["list", "watch"]),
        _rule("discovery.k8s.io", "endpointslices", ["get", "update", "patch"], slices),
        # OpenShift requires this permission for writing Pod addresses into an EndpointSlice.
        _rule("discovery.k8s.io", "endpointslices/restricted", ["create"], slices),
        _rule("", "pods", ["get", "patch"], list(instances)),
        _rule("", "events", ["create", "patch"]),
    ]


_JOB_RULES: list[Object] = [
    {"apiGroups": ["matriarch.dev"], "resources": ["backups", "restores"], "verbs": ["get"]},
    {"apiGroups": ["matriarch.dev"], "resources": ["backups/status", "restores/status"], "verbs": ["get", "patch"]},
]


def _rule(group: str, resource: str, verbs: list[str], only: list[str] | None = None) -> Object:
    rule: Object = {"apiGroups": [group], "resources": [resource], "verbs": verbs}
    if only is not None:
        rule["resourceNames"] = only
    return rule


def _granted(b: Blueprint, name: str, rules: list[Object]) -> list[Object]:
    account = b.metadata(name)
    if given := b.cluster.spec.service_account_annotations:
        account["annotations"] = {**given, names.GIVEN: " ".join(sorted(given))}
    return [{"apiVersion": "v1", "kind": "ServiceAccount", "metadata": account}, *_bound_role(b, name, name, rules)]


def _bound_role(b: Blueprint, name: str, account: str, rules: list[Object]) -> list[Object]:
    rbac = "rbac.authorization.k8s.io"
    return [
        {"apiVersion": f"{rbac}/v1", "kind": "Role", "metadata": b.metadata(name), "rules": rules},
        {
            "apiVersion": f"{rbac}/v1",
            "kind": "RoleBinding",
            "metadata": b.metadata(name),
            "roleRef": {"apiGroup": rbac, "kind": "Role", "name": name},
            "subjects": [{"kind": "ServiceAccount", "name": account, "namespace": b.namespace}],
        },
    ]
