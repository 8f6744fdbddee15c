"""The parts of a cluster's audit that the command and the REST API share: its members, and the admission policy."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import replace

from matriarch.common.errors import MatriarchError, Refused
from matriarch.decide.objects import status_of
from matriarch.decide.security.admission import BINDING_LABELS, secret_policy_findings
from matriarch.kube.client import Kube, Object
from matriarch.kube.security_facts import not_checked
from matriarch.reports.audit import Audit


async def audit_with_members(kube: Kube, cluster: Object, audit_one: Callable[[Object], Awaitable[Audit]]) -> Audit:
    """Audit a cluster, or each of its members. `audit_one` gets a DatabaseCluster that has instances of its own."""
    namespace = cluster["metadata"]["namespace"]
    members = (status_of(cluster).get("topology") or {}).get("members")
    result = Audit() if cluster["spec"].get("engine") == "sqlite" else await audit_secret_policy(kube)
    if not members:
        return await audit_one(cluster) + result
    for name in (entry["cluster"] for entry in members):
        try:
            member = await kube.get("DatabaseCluster", namespace, name)
            if member is None:
                raise Refused(f"There is no DatabaseCluster {name} in namespace {namespace}.", reason="NotFound")
            result += _label_with_member(name, await audit_one(member))
        except MatriarchError as error:
            result += Audit.unreadable(name, error)
    return result


async def audit_secret_policy(kube: Kube) -> Audit:
    try:
        bindings = await kube.list("ValidatingAdmissionPolicyBinding", labels=BINDING_LABELS)
    except MatriarchError as error:
        return Audit.of([], [not_checked("the admission policy for Secrets", error)])
    return Audit.of(secret_policy_findings(bindings))


def _label_with_member(member: str, result: Audit) -> Audit:
    findings = tuple(replace(finding, evidence={"member": member, **finding.evidence}) for finding in result.findings)
    return Audit(findings, tuple(f"{member}: {line}" for line in result.not_checked))
