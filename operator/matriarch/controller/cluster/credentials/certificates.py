"""Read a cluster's keys and certificates, and issue those that `decide/cluster/certificates.py` finds due."""

from __future__ import annotations

import asyncio
from datetime import datetime, timedelta

from matriarch.common import pki
from matriarch.controller.agent_client import AgentCredentials
from matriarch.controller.cluster.credentials import passwords
from matriarch.controller.cluster.view import ClusterView
from matriarch.controller.env import Env
from matriarch.decide.cluster.certificates import CaRotationStep, CertificateAuthority, CertificatePlan, Leaf
from matriarch.decide.cluster.facts import Ref
from matriarch.decide.cluster.server_certificate import ServerCertificate
from matriarch.decide.objects import rfc3339
from matriarch.kube.client import Object
from matriarch.postgres.config.pgbouncer import POOLER_ROLE
from matriarch.postgres.source_conninfo import SOURCE_ROLE
from matriarch.resources import names, secrets
from matriarch.resources.metadata import with_metadata
from matriarch.resources.pooler import hosts as pooler_hosts

_PARTS = ("tls.crt", "tls.key", "ca.crt", "heartbeat.key", "next.crt", "next.key", "previous.crt", *passwords.ENTRIES)

CHANGED_AT = "matriarch.dev/server-certificate-changed-at"
"""Annotation on an instance's Secret with the time of the last step towards or away from the user's certificate."""
_CA_PROPAGATION_TIME = timedelta(minutes=30)
"""Until a CA is this old, by its backdated start, an agent may not have received it yet."""


async def apply_certificate_plan(plan: CertificatePlan, view: ClusterView, env: Env) -> None:
    """Update the CA, then write the leaf certificates in the plan. Updates `view.existing`.

    The leaves are written concurrently, so a rejected one does not block the others and an unresponsive webhook costs
    only one timeout. The first error is raised after all have been tried.
    """
    blueprint = view.blueprint
    if plan.authority is not None:
        data = next_ca_secret(plan.authority, view, view.now)
        manifest = secrets.authority(blueprint, data)
        view.existing[Ref("Secret", names.authority(blueprint.name))] = await _write(manifest, view, env)
        if plan.authority is CaRotationStep.MAKE and "previous.crt" in data:
            message = (
                f"Secret {names.authority(blueprint.name)} was deleted, and a new CA was created. Certificates are "
                f"reissued in a day. Before then, give clients the new ca.crt from Secret {blueprint.app_secret}."
            )
            await env.recorder.record(view.resource, "AuthorityReplaced", message, kind="Warning")
    leaves = [_leaf(s, view, env, renew=True) for s in plan.issue]
    leaves += [_leaf(s, view, env, renew=False) for s in plan.refresh]
    for result in await asyncio.gather(*leaves, return_exceptions=True):
        if isinstance(result, BaseException):
            raise result


def next_ca_secret(step: CaRotationStep, view: ClusterView, now: datetime) -> dict[str, str]:
    """Return the contents of the CA Secret after one step of its creation or rotation."""
    blueprint = view.blueprint
    secret = view.authority
    data = {part: text for part in _PARTS if (text := pki.text(secret, part))}
    match step:
        case CaRotationStep.MAKE:
            data = _from_leaves(view)
            new_ca = pki.create_ca(blueprint.name, blueprint.namespace, now)
            data |= {"tls.crt": new_ca.certificate, "tls.key": new_ca.key}
            data.setdefault("heartbeat.key", pki.new_heartbeat_key())
        case CaRotationStep.COMPLETE:
            data["heartbeat.key"] = _from_leaves(view).get("heartbeat.key") or pki.new_heartbeat_key()
        case CaRotationStep.PREPARE:
            new_ca = pki.create_ca(blueprint.name, blueprint.namespace, now)
            data |= {"next.crt": new_ca.certificate, "next.key": new_ca.key}
        case CaRotationStep.SWITCH:
            data["previous.crt"] = data["tls.crt"]
            data |= {"tls.crt": data.pop("next.crt"), "tls.key": data.pop("next.key")}
        case CaRotationStep.DROP:
            data.pop("previous.crt", None)
    data["ca.crt"] = "".join(data[part] for part in ("tls.crt", "next.crt", "previous.crt") if part in data)
    return data


def _from_leaves(view: ClusterView) -> dict[str, str]:
    """Recover the heartbeat key and the CA certificate from the instances' Secrets after the CA Secret was lost.

    With both, creating a new CA is an ordinary rotation and heartbeats are not interrupted.
    """
    for name in view.blueprint.instances:
        leaf = view.existing.get(Ref("Secret", names.instance_tls(name)))
        heartbeat = pki.text(leaf, "heartbeat.key")
        bundle = pki.text(leaf, "ca.crt")
        if heartbeat and bundle:
            return {"heartbeat.key": heartbeat, "previous.crt": pki.signer(pki.text(leaf, "tls.crt"), bundle)}
    return {}


async def _leaf(secret: str, view: ClusterView, env: Env, *, renew: bool) -> None:
    blueprint = view.blueprint
    authority = view.authority
    instance = next((i for i in names.instances(blueprint.name, 9) if names.instance_tls(i) == secret), None)
    existing = view.existing.get(Ref("Secret", secret))
    if renew or not pki.text(existing, "tls.key"):
        signer = pki.pair_in(authority)
        if instance is not None:
            name = instance
            hosts = secrets.hosts(blueprint, instance)
        elif secret == names.pooler_tls(blueprint.name):
            name = POOLER_ROLE
            hosts = pooler_hosts(blueprint)
        elif secret == names.replica_tls(blueprint.name):
            name = SOURCE_ROLE
            hosts = frozenset()
        else:
            name = "matriarch_backup"
            hosts = frozenset()
        pair = pki.issue(signer, name, sorted(hosts), view.now, server=bool(hosts))
    else:
        pair = pki.pair_in(existing)
    data = {"tls.crt": pair.certificate, "tls.key": pair.key, **_trust_entries(secret, pair, view)}
    if instance is not None:
        data["heartbeat.key"] = pki.text(authority, "heartbeat.key")
    manifest = secrets.certificate(blueprint, secret, data, instance=instance)
    if instance is not None and existing is not None and server_certificate_in(existing) != view.server_certificate:
        manifest["metadata"].setdefault("annotations", {})[CHANGED_AT] = rfc3339(view.now)
    view.existing[Ref("Secret", secret)] = await _write(manifest, view, env)


def _trust_entries(secret: str, pair: pki.Pair, view: ClusterView) -> dict[str, str]:
    """Return a leaf Secret's CA bundles and the certificate that its Pods present to clients. `pair` is its own.

    Instances and poolers accept logins by their `ca.crt`, so there it has only the cluster's CA. Jobs and replica
    clusters use theirs only to verify servers.
    """
    cluster = view.blueprint.name
    own = view.server_certificate
    cluster_ca = pki.text(view.authority, "ca.crt")
    if secret in (names.backup_tls(cluster), names.replica_tls(cluster)):
        return {"ca.crt": own.bundle(cluster_ca)}
    entries = {"ca.crt": cluster_ca}
    if secret == names.pooler_tls(cluster):  # pgbouncer.ini always names these files
        entries |= {"server.crt": pair.certificate, "server.key": pair.key, "server-ca.crt": cluster_ca}
    if own.certificate:
        entries |= {"server.crt": own.certificate, "server.key": own.key}
    if own.authorities:
        entries["server-ca.crt"] = own.bundle(cluster_ca)
    return entries


def _has_trust_entries(secret: str, resource: Object | None, view: ClusterView) -> bool:
    desired = _trust_entries(secret, pki.pair_in(resource), view)
    keys = ("ca.crt", "server.crt", "server.key", "server-ca.crt")
    return all(pki.text(resource, key) == desired.get(key, "") for key in keys)


def server_certificate_in(secret: Object) -> ServerCertificate:
    """Return the user's certificate and CAs that an instance's Secret holds."""
    authorities = pki.additional_certificates(pki.text(secret, "server-ca.crt"), pki.text(secret, "ca.crt"))
    return ServerCertificate(pki.text(secret, "server.crt"), pki.text(secret, "server.key"), authorities)


def status_credentials(view: ClusterView) -> AgentCredentials | None:
    """Return the credentials for reading the agents' status.

    After the CA's Secret was deleted, agents reject the controller's certificate until the kubelet has delivered the
    new CA. They accept each other's, so the controller presents one of those and the status stays true.
    """
    blueprint = view.blueprint
    current = pki.describe(pki.text(view.authority, "tls.crt"))
    if current is not None and view.now - current.not_before > _CA_PROPAGATION_TIME:
        return view.agent_credentials
    for instance in blueprint.instances:
        leaf = view.existing.get(Ref("Secret", names.instance_tls(instance)))
        issued = pki.describe(pki.text(leaf, "tls.crt"))
        if issued is not None and (current is None or issued.issuer_key_id != current.key_id):
            bundle = pki.text(leaf, "ca.crt")
            return AgentCredentials(
                blueprint.namespace, blueprint.name, pki.pair_in(view.authority), bundle, borrowed=pki.pair_in(leaf)
            )
    return view.agent_credentials


async def _write(secret: Object, view: ClusterView, env: Env) -> Object:
    """Create the Secret, or replace exactly the version that was read, so two controllers never mix key pairs."""
    existing = view.existing.get(Ref("Secret", secret["metadata"]["name"]))
    if existing is None:
        return await env.kube.create(with_metadata(view.blueprint.cluster, secret))
    old = existing["metadata"]
    new = secret["metadata"]
    # Preserve labels and annotations that other clients added.
    kept = {key: {**(old.get(key) or {}), **(new.get(key) or {})} for key in ("labels", "annotations")}
    metadata = {**new, **kept, "resourceVersion": old["resourceVersion"]}
    return await env.kube.replace({**secret, "type": existing["type"], "metadata": metadata})  # the type is immutable


def leaf_secrets(view: ClusterView) -> list[str]:
    """Return the Secret names of all leaf certificates that the cluster needs."""
    blueprint = view.blueprint
    secret_names = [names.instance_tls(i) for i in sorted({*blueprint.instances, *view.there})]
    secret_names.append(names.backup_tls(blueprint.name))
    # If a replica cluster has its source's name, the copy of the source's Secret has the same name as this cluster's
    # own. The spec decides which of the two it is.
    if blueprint.defaults.replica is None or blueprint.defaults.replica.secret != names.replica_tls(blueprint.name):
        secret_names.append(names.replica_tls(blueprint.name))
    if blueprint.defaults.pooler is not None:
        secret_names.append(names.pooler_tls(blueprint.name))
    return secret_names


def certificates_of(view: ClusterView, now: datetime) -> tuple[CertificateAuthority | None, list[Leaf]]:
    """Return the state of the CA and of every leaf certificate that the cluster needs."""
    blueprint = view.blueprint
    secret = view.authority
    heartbeat = pki.text(secret, "heartbeat.key")
    authority = None
    if secret is not None:
        current = pki.describe(pki.text(secret, "tls.crt"))
        authority = CertificateAuthority(
            current=current,
            usable=pki.key_matches(pki.pair_in(secret)),
            next=pki.describe(pki.text(secret, "next.crt")),
            previous=pki.describe(pki.text(secret, "previous.crt")),
            heartbeat=bool(heartbeat),
        )
    instances = {names.instance_tls(i): i for i in names.instances(blueprint.name, 9)}
    users_cas = pki.fingerprints("".join(view.server_certificate.authorities))
    leaves = []
    for leaf in leaf_secrets(view):
        hosts = secrets.hosts(blueprint, instances[leaf]) if leaf in instances else frozenset()
        if leaf == names.pooler_tls(blueprint.name):
            hosts = pooler_hosts(blueprint)
        wanted_heartbeat = heartbeat if leaf in instances else ""
        found = view.existing.get(Ref("Secret", leaf))
        owners = (found or {}).get("metadata", {}).get("ownerReferences") or ()
        leaves.append(
            Leaf(
                secret=leaf,
                hosts=hosts,
                certificate=pki.describe(pki.text(found, "tls.crt")),
                bundle=pki.fingerprints(pki.text(found, "ca.crt")) - users_cas,
                whole=pki.text(found, "heartbeat.key") == wanted_heartbeat
                and bool(pki.text(found, "tls.key"))
                and _has_trust_entries(leaf, found, view)
                and any(o.get("uid") == blueprint.cluster.metadata.uid for o in owners),
            )
        )
    return authority, leaves
