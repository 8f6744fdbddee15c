"""Find the Pods of a cluster that no NetworkPolicy protects. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from matriarch.decide.security.facts import Object
from matriarch.reports.insights import Finding

_PORT = 5432


def network_findings(cluster: str, pods: Sequence[Object], policies: Sequence[Object]) -> Iterator[Finding]:
    ingress = [policy for policy in policies if "Ingress" in (policy["spec"].get("policyTypes") or ["Ingress"])]
    unprotected: list[str] = []
    too_wide: set[str] = set()
    for pod in pods:
        labels = pod["metadata"].get("labels") or {}
        selecting = [policy for policy in ingress if _selects(policy["spec"].get("podSelector") or {}, labels)]
        if not selecting:
            unprotected.append(pod["metadata"]["name"])
        for policy in selecting:
            rules = policy["spec"].get("ingress") or ()
            if any(_admits_any_source(rule) and _covers_port(rule, pod) for rule in rules):
                too_wide.add(policy["metadata"]["name"])
    if unprotected:
        yield Finding(
            "missing-network-policy",
            "warning",
            cluster,
            f"No NetworkPolicy limits who can connect to {cluster}",
            "Adapt and apply manifests/samples/network-policy.yaml, unless your network plugin's own policies do this.",
            {"pods": ", ".join(sorted(unprotected))},
        )
    for name in sorted(too_wide):
        yield Finding(
            "open-network-policy",
            "warning",
            name,
            f"NetworkPolicy {name} admits every source to PostgreSQL in {cluster}",
            "List the clients' Pods, namespaces or networks in the rule's `from`.",
        )


def _selects(selector: Object, labels: Mapping[str, str]) -> bool:
    for expression in selector.get("matchExpressions") or ():
        key = expression["key"]
        operator = expression["operator"]
        matches = labels.get(key) in (expression.get("values") or ()) if operator in ("In", "NotIn") else key in labels
        if matches != (operator in ("In", "Exists")):
            return False
    return all(labels.get(key) == value for key, value in (selector.get("matchLabels") or {}).items())


def _admits_any_source(rule: Object) -> bool:
    return not rule.get("from") or any(
        peer in ({"namespaceSelector": {}}, {"namespaceSelector": {}, "podSelector": {}})
        or peer.get("ipBlock") in ({"cidr": "0.0.0.0/0"}, {"cidr": "::/0"})
        for peer in rule["from"]
    )


def _covers_port(rule: Object, pod: Object) -> bool:
    containers = (pod.get("spec") or {}).get("containers") or ()
    pod_ports = [port for container in containers for port in container.get("ports") or ()]
    names = {port.get("name") for port in pod_ports if port["containerPort"] == _PORT}
    for entry in rule.get("ports") or [{}]:
        port = entry.get("port", _PORT)
        matches = port in names if isinstance(port, str) else port <= _PORT <= entry.get("endPort", port)
        if matches and entry.get("protocol", "TCP") == "TCP":
            return True
    return False
