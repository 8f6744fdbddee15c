"""Audit the admission policy that checks references to Secrets. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from matriarch.decide.security.facts import Object
from matriarch.reports.insights import Finding

BINDING_LABELS = {"matriarch.dev/policy": "secret-references"}


def secret_policy_findings(bindings: Sequence[Object]) -> list[Finding]:
    if any("Deny" in binding["spec"]["validationActions"] for binding in bindings):
        return []
    title = "A DatabaseRole, SearchIndex or Import can use Secrets that its author may not read"
    fix = "Set the Helm value admissionPolicies.secretReferences to Deny."
    if not bindings:
        fix += " Without the admission policies, grant these kinds only to users who may read the namespace's Secrets."
    state = "only warns" if bindings else "not installed"
    return [Finding("unchecked-secret-references", "warning", "admission policy", title, fix, {"policy": state})]
