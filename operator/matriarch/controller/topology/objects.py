"""Write the objects of a multi-primary or sharded cluster: its journal, credentials, Services and members."""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping
from datetime import timedelta

from matriarch.common import pki
from matriarch.common.errors import Refused
from matriarch.controller.cluster.objects.drift import comparable, has_stale_source_ranges, is_subset
from matriarch.controller.cluster.objects.metadata import sync_metadata
from matriarch.controller.env import Env
from matriarch.controller.settings import MANAGER
from matriarch.controller.topology.journal import KEY, StoredJournal
from matriarch.controller.topology.view import TopologyView
from matriarch.decide.cluster.facts import Ref
from matriarch.kube.client import Object
from matriarch.resources import names, secrets, topology
from matriarch.resources.members import SERVES_LABEL, home_service
from matriarch.resources.metadata import with_metadata

RENEW_AFTER = timedelta(days=60)


async def open_journal(view: TopologyView, env: Env) -> StoredJournal:
    """Return the journal, and create it for a new cluster. Raises Refused if kept data is of another mode."""
    blueprint = view.blueprint
    existing = view.existing.get(Ref("ConfigMap", topology.journal(blueprint.name)))
    if existing is None:
        if await env.kube.list("PersistentVolumeClaim", blueprint.namespace, {names.CLUSTER_LABEL: blueprint.name}):
            raise Refused(_other_mode("primary-replica"), reason="InvalidSpec")
        state = {"mode": view.mode, "members": dict.fromkeys(view.members, "Joining")}
        manifest = {"kind": "ConfigMap", "metadata": blueprint.metadata(topology.journal(blueprint.name), owned=False)}
        await _check_name_is_free(manifest, env)
        existing = await env.kube.create({**manifest, "data": {KEY: json.dumps(state)}})
    journal = StoredJournal(env, await _follow_deletion_policy(existing, view, env))
    if journal.state["mode"] != view.mode:
        raise Refused(_other_mode(journal.state["mode"]), reason="InvalidSpec")
    return journal


def _other_mode(mode: str) -> str:
    return f"spec.replication.mode: the kept data of this name is of mode {mode}; set that mode, or choose another name"


async def write_credentials(view: TopologyView, given: Mapping[str, str], env: Env) -> None:
    """Write the parent's CA, and both credentials Secrets. As in any cluster, the CA Secret has copies of both.

    `given` has the passwords of `spec.passwords`, by credentials Secret.
    """
    blueprint = view.blueprint
    authority = view.existing.get(Ref("Secret", names.authority(blueprint.name)))
    pair = pki.pair_in(authority)
    pair = pair if pair.key else pki.create_ca(blueprint.name, blueprint.namespace, view.now)
    logins = {
        "app": (blueprint.app_secret, blueprint.defaults.owner, blueprint.defaults.database),
        "superuser": (blueprint.superuser_secret, "postgres", "postgres"),
    }
    passwords = {
        key: given.get(secret)
        or password_in(view, secret)
        or pki.text(authority, f"{key}.password")
        or pki.new_password()
        for key, (secret, _, _) in logins.items()
    }
    copies = {f"{key}.password": password for key, password in passwords.items()}
    manifests = [secrets.authority(blueprint, {"tls.crt": pair.certificate, "tls.key": pair.key, **copies})]
    home = home_service(blueprint.name) if view.has_home_service else None
    manifests += [
        secrets.credentials(
            blueprint,
            name,
            user=user,
            database=database,
            password=passwords[key],
            authority=pair.certificate,
            home=home,
            existing=view.existing.get(Ref("Secret", name)),
        )
        for key, (name, user, database) in logins.items()
    ]
    for manifest in manifests:
        await _follow_deletion_policy(await _apply(manifest, view, env), view, env)


def password_in(view: TopologyView, secret: str) -> str:
    return pki.text(view.existing.get(Ref("Secret", secret)), "password").strip()


async def write_services(view: TopologyView, env: Env) -> None:
    for service in topology.services(view.blueprint, sticky=view.mode == "multi-primary"):
        await _apply(service, view, env)
    if (refused := await sync_metadata(view.blueprint.cluster, view.existing, env)) is not None:
        raise refused


async def write_home_service(view: TopologyView, home: str | None, env: Env) -> None:
    await _apply(topology.service_of_home(view.blueprint, home), view, env)


async def write_member(view: TopologyView, name: str, manifest: Object, env: Env) -> None:
    """Give a member its certificate and the parent's passwords, and create or update it."""
    existing = view.members.get(name)
    if existing is None:
        await _check_name_is_free(manifest, env)
    elif "deletionTimestamp" in existing["metadata"]:
        return
    await _write_certificate(view, name, env)
    await _share_passwords(view, manifest["metadata"]["name"], env)
    if existing is None or not _is_current(existing, manifest):
        view.members[name] = await env.kube.apply(manifest, manager=MANAGER)


def _is_current(member: Object, manifest: Object) -> bool:
    metadata = {"annotations": {}, **member["metadata"]}
    desired = manifest["metadata"]
    same_role = (SERVES_LABEL in metadata["labels"]) == (SERVES_LABEL in desired["labels"])
    return same_role and member["spec"] == manifest["spec"] and is_subset(desired, metadata)


async def delete_member(view: TopologyView, name: str, env: Env) -> None:
    """Delete a removed member, once it has recorded on its volumes that they are deleted with it."""
    member = view.members[name]
    blueprint = view.blueprint
    cluster = member["metadata"]["name"]
    claims = await env.kube.list("PersistentVolumeClaim", blueprint.namespace, names.selector(cluster))
    lease = await env.kube.get("Lease", blueprint.namespace, cluster)
    marked = (obj["metadata"].get("annotations") or {} for obj in [*claims, *filter(None, [lease])])
    if all(annotations.get(names.DELETION_POLICY) == "Delete" for annotations in marked):
        await env.kube.delete("DatabaseCluster", blueprint.namespace, cluster, uid=member["metadata"]["uid"])
        await env.kube.delete("Secret", blueprint.namespace, topology.server_tls(blueprint.name, name))


async def _write_certificate(view: TopologyView, member: str, env: Env) -> None:
    blueprint = view.blueprint
    name = topology.server_tls(blueprint.name, member)
    authority = view.existing[Ref("Secret", names.authority(blueprint.name))]
    signer = pki.pair_in(authority)
    existing = view.existing.get(Ref("Secret", name))
    pair = pki.pair_in(existing)
    issued = pki.describe(pair.certificate)
    is_due = issued is None or view.now - issued.not_before > RENEW_AFTER
    lacks_home = issued is not None and view.has_home_service and home_service(blueprint.name) not in issued.hosts
    if is_due or lacks_home or pki.text(existing, "ca.crt") != signer.certificate:
        cluster = topology.member_cluster(blueprint.name, member)
        pair = pki.issue(signer, cluster, topology.server_names(blueprint, member), view.now, server=True)
    data = {"tls.crt": pair.certificate, "tls.key": pair.key, "ca.crt": signer.certificate}
    await _apply(secrets.certificate(blueprint, name, data), view, env)


async def _share_passwords(view: TopologyView, member: str, env: Env) -> None:
    """Set `password` in the member's credentials Secrets. The member's own reconcile fills in the other keys."""
    blueprint = view.blueprint
    for secret_of in (names.app_secret, names.superuser_secret):
        name = secret_of(member)
        password = password_in(view, secret_of(blueprint.name, blueprint.cluster.password_sources))
        data = {"password": base64.b64encode(password.encode()).decode()}
        existing = await env.kube.get("Secret", blueprint.namespace, name)
        if existing is None:
            metadata = {"name": name, "namespace": blueprint.namespace, "labels": names.labels(member)}
            await env.kube.create(
                with_metadata(blueprint.cluster, {"kind": "Secret", "metadata": metadata, "data": data})
            )
        elif (existing["metadata"].get("labels") or {}).get(names.CLUSTER_LABEL) != member:
            raise _name_taken(existing)
        elif pki.text(existing, "password").strip() != password:
            await env.kube.patch("Secret", blueprint.namespace, name, {"data": data})


async def _apply(manifest: Object, view: TopologyView, env: Env) -> Object:
    ref = Ref(manifest["kind"], manifest["metadata"]["name"])
    manifest = with_metadata(view.blueprint.cluster, manifest)
    existing = view.existing.get(ref)
    if existing is None:
        await _check_name_is_free(manifest, env)
        view.existing[ref] = await env.kube.apply_new(manifest, manager=MANAGER)
        return view.existing[ref]
    if "type" in existing:
        manifest["type"] = existing["type"]  # a user's Secret may have another, and it is immutable
    if not is_subset(comparable(manifest), existing) or has_stale_source_ranges(manifest, existing, MANAGER):
        view.existing[ref] = await env.kube.apply(manifest, manager=MANAGER)
    return view.existing[ref]


async def _follow_deletion_policy(obj: Object, view: TopologyView, env: Env) -> Object:
    """Give an object the parent as its owner only while the policy is `Delete`. Return the object as it then is."""
    blueprint = view.blueprint
    metadata = obj["metadata"]
    owners = blueprint.owners if blueprint.defaults.deletion_policy == "Delete" else None
    if metadata.get("ownerReferences") == owners:
        return obj
    return await env.kube.patch(
        obj["kind"], blueprint.namespace, metadata["name"], {"metadata": {"ownerReferences": owners}}
    )


async def _check_name_is_free(manifest: Object, env: Env) -> None:
    """Raises Refused if an object of this name exists. The parent's own objects were found by their label."""
    metadata = manifest["metadata"]
    if (existing := await env.kube.get(manifest["kind"], metadata["namespace"], metadata["name"])) is not None:
        raise _name_taken(existing)


def _name_taken(obj: Mapping[str, Object]) -> Refused:
    return Refused(
        f"{obj['kind']} {obj['metadata']['name']} does not belong to this cluster, which needs the name. Delete or "
        "rename it, or give the cluster another name.",
        reason="NameTaken",
    )
