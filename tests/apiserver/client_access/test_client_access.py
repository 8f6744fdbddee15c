"""The controller's part of own certificates, pg_hba rules and locales, and of replacing a deleted CA."""

from __future__ import annotations

import json
import ssl
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from aiohttp import web

from matriarch import __version__
from matriarch.agent.config import ClusterConfig
from matriarch.agent.tls import Tls
from matriarch.common import pki
from matriarch.controller import agent_client
from matriarch.controller.cluster.gather import gather
from matriarch.decide.cluster.server_certificate import PROPAGATION_DELAY
from matriarch.kube.errors import Invalid
from matriarch.postgres.config.locale import ClusterLocale
from tests.apiserver.cluster_world import ClusterWorld, cluster_world
from tests.support.own_certificates import company_ca, dns_names, issue_certificate, tls_secret

__all__ = ["cluster_world"]

TLS = {"secretName": "orders-server"}


async def secret_value(world: ClusterWorld, secret: str, key: str) -> str:
    return pki.text(await world.get("Secret", secret), key)


async def write_certificate(world: ClusterWorld, values: dict[str, str]) -> None:
    await world.kube.delete("Secret", world.namespace, "orders-server")
    await world.kube.create(tls_secret("orders-server", world.namespace, values))


async def reconciled_reason(world: ClusterWorld) -> str:
    await world.reconcile()
    return str((await world.condition("OwnCertificate") or {}).get("reason"))


async def agent_config(world: ClusterWorld) -> ClusterConfig:
    return ClusterConfig.parse(json.loads((await world.get("ConfigMap", "orders-config"))["data"]["cluster.json"]))


async def test_a_ca_is_trusted_before_its_certificate_is_served(
    cluster_world: ClusterWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    world = cluster_world
    ca = company_ca()
    await world.create(instances=1, tls=TLS, pooler={})
    assert await reconciled_reason(world) == "SecretMissing"
    await world.reconcile()
    pod = await world.get("Pod", "orders-1")
    cluster_ca = await secret_value(world, "orders-ca", "ca.crt")

    values = issue_certificate(ca, dns_names("orders", world.namespace))
    await write_certificate(world, values)
    assert [await reconciled_reason(world) for _ in range(2)] == ["Distributing"] * 2
    assert await secret_value(world, "orders-1-tls", "server.crt") == ""
    for secret in ("orders-1-tls", "orders-pooler-tls"):
        assert await secret_value(world, secret, "server-ca.crt") == cluster_ca + ca.certificate
        assert await secret_value(world, secret, "ca.crt") == cluster_ca, "only the cluster's CA signs logins"
    for secret in ("orders-app", "orders-backup-tls", "orders-replica-tls"):
        assert await secret_value(world, secret, "ca.crt") == cluster_ca + ca.certificate

    monkeypatch.setattr(type(world.env), "now", lambda _: datetime.now(UTC) + PROPAGATION_DELAY + timedelta(seconds=1))
    assert await reconciled_reason(world) == "InUse"
    for secret in ("orders-1-tls", "orders-pooler-tls"):
        assert await secret_value(world, secret, "server.crt") == values["tls.crt"]
        assert await secret_value(world, secret, "server.key") == values["tls.key"]
    assert await secret_value(world, "orders-app", "ca.crt") == ca.certificate + cluster_ca
    facts = (await gather(await world.resource(), world.env)).facts
    assert (facts.certificates.refresh, facts.missing) == ((), ())
    assert facts.instances[0].wanted_hash == pod["metadata"]["annotations"]["matriarch.dev/pod-hash"]


async def test_a_renewal_is_copied_and_a_bad_secret_keeps_the_last_certificate(cluster_world: ClusterWorld) -> None:
    world = cluster_world
    ca = company_ca()
    names = dns_names("orders", world.namespace)
    first = issue_certificate(ca, names)
    renewed = issue_certificate(ca, names)
    await write_certificate(world, first)
    await world.create(instances=1, tls=TLS)
    assert await reconciled_reason(world) == "InUse"
    assert await secret_value(world, "orders-1-tls", "server.crt") == first["tls.crt"]
    await write_certificate(world, renewed)
    assert await reconciled_reason(world) == "InUse"

    for bad in (
        first | {"tls.key": renewed["tls.key"]},
        first | {"tls.crt": "not a certificate"},
        first | {"ca.crt": ""},
        first | {"ca.crt": "nötig"},
        first | {"ca.crt": company_ca().certificate},
        issue_certificate(ca, ["db.example.com"]),
        issue_certificate(ca, names, life=timedelta(hours=-1)),
        issue_certificate(ca, names, bits=1024),
    ):
        await write_certificate(world, bad)
        assert await reconciled_reason(world) == "SecretInvalid"
    assert "orders-server" in (await world.condition("OwnCertificate"))["message"]
    await world.kube.delete("Secret", world.namespace, "orders-server")
    assert await reconciled_reason(world) == "SecretMissing"
    assert await secret_value(world, "orders-1-tls", "server.crt") == renewed["tls.crt"]


async def test_rules_and_locale_reach_the_agents_and_a_bad_line_does_not(cluster_world: ClusterWorld) -> None:
    world = cluster_world
    rule = "hostssl app app 10.0.0.0/8 reject"
    await world.create(instances=1, pgHba=[f"{rule} # office"], bootstrap={"locale": "de-DE", "localeProvider": "icu"})
    await world.reconcile()
    await world.change(pgHba=["host all all 10.0.0.0/33 md5"])
    await world.reconcile()
    assert "spec.pgHba: line 1" in (await world.condition("Ready"))["message"]
    config = await agent_config(world)
    assert (config.client_rules, config.locale) == ((rule,), ClusterLocale("de-DE", "icu"))


async def test_the_locale_can_be_corrected_only_until_the_database_exists(cluster_world: ClusterWorld) -> None:
    world = cluster_world
    await world.create(bootstrap={"encoding": "UTF16"})
    await world.change(bootstrap={"encoding": "LATIN1"})
    status = {"status": {"systemIdentifier": "7000000000000000001"}}
    await world.kube.patch("DatabaseCluster", world.namespace, "orders", status, subresource="status")
    for change in (None, {"encoding": "UTF8"}, {"locale": "C"}, {"localeProvider": "icu"}):
        with pytest.raises(Invalid, match="cannot change"):
            await world.change(bootstrap=change)


async def test_agent_that_trusts_only_the_deleted_ca_is_still_reachable(
    cluster_world: ClusterWorld, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    world = cluster_world
    await world.create(instances=1)
    await world.reconcile(2)
    for name in ("tls.crt", "tls.key", "ca.crt"):
        (tmp_path / name).write_text(await secret_value(world, "orders-1-tls", name))
    context: ssl.SSLContext = Tls(tmp_path).server

    async def status(_: web.BaseRequest) -> web.Response:
        return web.json_response({"instance": "orders-1", "role": "none", "state": "starting", "release": __version__})

    runner = web.ServerRunner(web.Server(status))
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", 0, ssl_context=context).start()
    monkeypatch.setattr(agent_client, "PORT", runner.addresses[0][1])
    container = {"name": "postgres", "image": "", "imageID": "", "ready": False, "restartCount": 0}
    running = {"phase": "Running", "podIP": "127.0.0.1", "containerStatuses": [container | {"state": {"running": {}}}]}
    await world.kube.patch("Pod", world.namespace, "orders-1", {"status": running}, subresource="status")

    async def reported_state() -> str:
        await world.reconcile()
        return str((await world.status())["instanceStatuses"][0]["state"])

    try:
        assert await reported_state() == "starting"
        await world.kube.delete("Secret", world.namespace, "orders-ca")
        assert [await reported_state() for _ in range(2)] == ["starting"] * 2
    finally:
        await runner.cleanup()
    assert [e["reason"] for e in await world.kube.list("Event", world.namespace)].count("AuthorityReplaced") == 1
