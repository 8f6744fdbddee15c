"""Read and check the Secret of `spec.tls`, and work out which server certificate the cluster's Secrets should hold.

Pods never mount the user's Secret. The controller copies a valid certificate into the Secrets that they mount already,
so no change restarts a Pod, and an invalid or deleted Secret leaves the last valid copy in use.
"""

from __future__ import annotations

import asyncio
from datetime import timedelta

from matriarch.common import pki
from matriarch.common.handshake import handshake_problem
from matriarch.controller.cluster.credentials.certificates import CHANGED_AT, leaf_secrets, server_certificate_in
from matriarch.controller.cluster.view import ClusterView
from matriarch.controller.env import Env
from matriarch.decide.cluster.facts import Ref
from matriarch.decide.cluster.server_certificate import PROPAGATION_DELAY, ServerCertificate, next_certificate
from matriarch.decide.condition_types import ConditionType
from matriarch.decide.conditions import Condition
from matriarch.decide.objects import annotations_of, parse_time
from matriarch.kube.client import Object
from matriarch.resources import names

CONDITION = ConditionType.OWN_CERTIFICATE
EXPIRY_MARGIN = timedelta(minutes=10)
"""A certificate is withdrawn this long before it expires, because replicas could not connect after that."""


async def plan_own_certificate(view: ClusterView, env: Env) -> None:
    """Set `view.server_certificate` and `view.certificate_condition`."""
    tls = view.blueprint.cluster.spec.tls
    instance_secrets = (
        view.existing.get(Ref("Secret", names.instance_tls(i))) for i in names.instances(view.blueprint.name, 9)
    )
    copies = [secret for secret in instance_secrets if secret is not None]
    current = server_certificate_in(copies[0]) if copies else ServerCertificate()
    desired = ServerCertificate()
    secret = None
    problem = ""
    if tls is not None:
        secret = await env.kube.get("Secret", view.blueprint.namespace, tls.secret_name)
        desired, problem = await asyncio.to_thread(_choose, secret, current, view)
    if any(ref.kind == "Pod" for ref in view.existing):
        view.server_certificate = next_certificate(current, desired, delivered=_is_delivered(current, copies, view))
    else:
        view.server_certificate = desired
    if tls is None:
        return
    subject = f"Secret {tls.secret_name}"
    if problem:
        in_use = "its last valid certificate" if desired.certificate else "the operator's certificate"
        reason = "SecretMissing" if secret is None else "SecretInvalid"
        condition = Condition(CONDITION, "False", reason, f"{subject} {problem}. For now, clients see {in_use}.")
    elif view.server_certificate.certificate != desired.certificate:
        message = f"{subject} is valid. It will be used in a few minutes, when all Pods trust its CA."
        condition = Condition(CONDITION, "False", "Distributing", message)
    else:
        condition = Condition(CONDITION, "True", "InUse", f"Clients see the certificate in {subject}.")
    view.certificate_condition = condition


def _choose(secret: Object | None, current: ServerCertificate, view: ClusterView) -> tuple[ServerCertificate, str]:
    """Return the certificate to use, and what is wrong with the user's Secret, if anything."""
    cluster_ca = pki.text(view.authority, "ca.crt")
    pair = pki.pair_in(secret)
    bundle = pki.text(secret, "ca.crt")
    if secret is None:
        problem = "does not exist"
    elif missing := [key for key in ("tls.crt", "tls.key", "ca.crt") if not pki.text(secret, key)]:
        problem = f"lacks {' and '.join(missing)}"
    else:
        problem = _problem(pair, bundle, view)
    if not problem:
        return ServerCertificate(pair.certificate, pair.key, pki.additional_certificates(bundle, cluster_ca)), ""
    if current.certificate and not _problem(
        pki.Pair(current.certificate, current.key), current.bundle(cluster_ca), view
    ):
        return current, problem
    return ServerCertificate(), problem


def _problem(pair: pki.Pair, bundle: str, view: ClusterView) -> str:
    described = pki.describe(pair.certificate)
    if described is None:
        return "has no PEM certificate in tls.crt"
    if described.not_after - view.now < EXPIRY_MARGIN:
        return f"has a certificate that is valid only until {described.not_after:%Y-%m-%dT%H:%M:%SZ}"
    if failure := handshake_problem(pair, bundle):
        return f"is not usable: {failure}"
    if missing := sorted(required_names(view.blueprint.name, view.blueprint.namespace) - described.hosts):
        return f"has a certificate without the DNS names {', '.join(missing)}, which replicas, poolers and Jobs verify"
    return ""


def required_names(cluster: str, namespace: str) -> set[str]:
    """Return the names under which the operator's own components connect to PostgreSQL."""
    return {
        names.write_host(cluster, namespace),
        names.read_host(cluster, namespace),
        names.member_host(cluster, namespace, "*"),
    }


def _is_delivered(current: ServerCertificate, copies: list[Object], view: ClusterView) -> bool:
    """Return whether every Secret has had `current` for long enough that its Pods use it."""
    for copy in copies:
        changed_at = parse_time(annotations_of(copy).get(CHANGED_AT))
        if server_certificate_in(copy) != current or (
            changed_at is not None and view.now - changed_at < PROPAGATION_DELAY
        ):
            return False
    leaves = (view.existing.get(Ref("Secret", name)) for name in leaf_secrets(view))
    bundles = [pki.text(leaf, "server-ca.crt") or pki.text(leaf, "ca.crt") for leaf in leaves if leaf is not None]
    return all(ca in bundle for ca in current.authorities for bundle in bundles)
