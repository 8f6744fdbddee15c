"""Run the worker of a SearchIndex, and read its report."""

from __future__ import annotations

import json
from contextlib import suppress
from datetime import datetime, timedelta

import msgspec

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.api.search import SearchIndex, SearchTarget
from matriarch.common import pki
from matriarch.common.errors import Refused, Unavailable
from matriarch.controller.cluster.objects.drift import comparable, is_subset
from matriarch.controller.env import Env
from matriarch.controller.monitor_client import Monitor
from matriarch.controller.protected_secrets import SecretGuard
from matriarch.controller.settings import MANAGER
from matriarch.decide.objects import labels_of, status_of
from matriarch.kube.client import Object
from matriarch.postgres.monitoring import METRICS_PORT
from matriarch.resources import names, search
from matriarch.resources.services import NOT_BACKED_UP
from matriarch.search.config import Config, Report, Source

RENEW_AFTER = timedelta(days=365)  # of a certificate's two years


async def apply(env: Env, index: SearchIndex, cluster: DatabaseCluster, source: Source) -> None:
    """Write the worker's Secret and Deployment if they differ. Raises Refused or Unavailable."""
    namespace = index.metadata.namespace
    name = search.name(index.metadata.name)
    target = index.spec.target
    await _check_secrets(env, namespace, target)
    existing = {kind: await env.kube.get(kind, namespace, name) for kind in ("Secret", "Deployment")}
    for kind, found in existing.items():
        if found is not None and not _is_own(found, index):
            raise Refused(f"{kind} {name} already exists. Give this SearchIndex another name.", reason="NameTaken")
    definition = target.model_dump(include={"mappings", "settings"}, exclude_none=True)
    host = names.write_host(cluster.name, namespace)
    images = env.settings.postgres_images
    config = json.dumps(msgspec.to_builtins(Config(source, host, target.url, target.index, definition)), sort_keys=True)
    authority = await env.kube.get("Secret", namespace, names.authority(cluster.name))
    signer = pki.pair_in(authority)
    files = {
        "config.json": config,
        "ca.crt": pki.text(await env.kube.get("Secret", namespace, names.backup_tls(cluster.name)), "ca.crt"),
    }
    for key, login in (("stream.pem", source.slot), ("read.pem", source.reader)):
        files[key] = client_certificate(pki.text(existing["Secret"], key), signer, login, env.now())
    secret = search.secret(index, cluster, files)
    secret["metadata"]["labels"] |= NOT_BACKED_UP  # a copy of the worker would consume this cluster's slot
    for desired in (secret, search.deployment(index, cluster, images[min(images)], config)):
        if not is_subset(comparable(desired), existing[desired["kind"]]):
            await env.kube.apply(desired, manager=MANAGER)


async def refuse_protected_secrets(env: Env, index: SearchIndex) -> None:
    """Raise Refused if the target names a protected Secret, and delete the worker, which may have it mounted."""
    namespace = index.metadata.namespace
    target = index.spec.target
    guard = SecretGuard(env.kube, namespace)
    try:
        if target.credentials:
            secret = await env.kube.get("Secret", namespace, name := target.credentials.secret_name)
            await guard.check("target.credentials", name, secret, search.CREDENTIAL_KEYS)
        if target.ca:
            secret, key = await env.kube.get("Secret", namespace, target.ca.secret_name), target.ca.key or "ca.crt"
            bundle = pki.text(secret, key)
            if secret and (not pki.fingerprints(bundle) or "PRIVATE KEY" in bundle):  # certificates are public
                await guard.check("target.ca", target.ca.secret_name, secret, [key])
    except Refused as error:
        if error.reason == "SecretRefused" and (deployment := await _deployment(env, index)):
            await env.kube.delete(
                "Deployment", namespace, deployment["metadata"]["name"], uid=deployment["metadata"]["uid"]
            )
        raise


async def stop(env: Env, index: SearchIndex) -> None:
    if (deployment := await _deployment(env, index)) and deployment["spec"]["replicas"]:
        await _patch(env, deployment, {"replicas": 0})


async def request_deletion(env: Env, index: SearchIndex) -> bool:
    """Restart the worker so that it deletes the index. Return False if there is no worker."""
    deployment = await _deployment(env, index)
    spec = {"replicas": 1, "template": {"metadata": {"annotations": {search.DELETE_INDEX: "true"}}}}
    if deployment and not is_subset(spec, deployment["spec"]):
        await _patch(env, deployment, spec)
    return deployment is not None


async def read_report(env: Env, index: SearchIndex) -> Report:
    """Return the report of the current Pod, or a report that explains why there is none."""
    name = index.metadata.name
    deployment = await _deployment(env, index)
    template = deployment["spec"]["template"]["metadata"] if deployment else None
    for pod in await env.kube.list("Pod", index.metadata.namespace, {search.SEARCH_OF: name}):
        metadata = pod["metadata"]
        address = status_of(pod).get("podIP")
        if (
            address
            and "deletionTimestamp" not in metadata
            and template
            and _annotations(template) <= _annotations(metadata)
        ):
            with suppress(Unavailable), env.worker_slots.waiting():
                return await Monitor(metadata["name"], address).read(Report, "/status")
    message = (
        f"No worker responds yet. If this lasts, see `kubectl describe pod -l {search.SEARCH_OF}={name}`, and let the "
        f"operator reach that Pod's port {METRICS_PORT}."
    )
    return Report("WorkerUnavailable", message)


def _annotations(metadata: Object) -> set[tuple[str, str]]:
    return set((metadata.get("annotations") or {}).items())


def client_certificate(stored: str, signer: pki.Pair, login: str, now: datetime) -> str:
    """Return a certificate followed by its key: the stored one, unless it is old or from another CA."""
    issued = pki.describe(stored)
    if issued and now - issued.not_before < RENEW_AFTER and pki.signer(stored, signer.certificate):
        return stored
    pair = pki.issue(signer, login, (), now, server=False)
    return pair.certificate + pair.key


async def _check_secrets(env: Env, namespace: str, target: SearchTarget) -> None:
    if target.credentials:
        secret = await env.kube.get("Secret", namespace, name := target.credentials.secret_name)
        if not pki.text(secret, "apiKey") and not (pki.text(secret, "username") and pki.text(secret, "password")):
            message = f"Waiting for Secret {name} with the keys username and password, or apiKey."
            raise Unavailable(message, reason="SecretMissing")
    if target.ca:
        secret = await env.kube.get("Secret", namespace, target.ca.secret_name)
        key = target.ca.key or "ca.crt"
        if not pki.fingerprints(pki.text(secret, key)):
            message = f"Waiting for Secret {target.ca.secret_name} with PEM certificates in the key {key}."
            raise Unavailable(message, reason="SecretMissing")


def _is_own(resource: Object, index: SearchIndex) -> bool:
    return bool(labels_of(resource).get(search.SEARCH_OF) == index.metadata.name)


async def _deployment(env: Env, index: SearchIndex) -> Object | None:
    deployment = await env.kube.get("Deployment", index.metadata.namespace, search.name(index.metadata.name))
    return (
        deployment
        if deployment and _is_own(deployment, index) and "deletionTimestamp" not in deployment["metadata"]
        else None
    )


async def _patch(env: Env, deployment: Object, spec: Object) -> None:
    metadata = deployment["metadata"]
    await env.kube.patch("Deployment", metadata["namespace"], metadata["name"], {"spec": spec})
