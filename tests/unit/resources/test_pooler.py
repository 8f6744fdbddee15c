"""The pooler's objects and its settings."""

from __future__ import annotations

import base64
import configparser
import json
import os
import re
from collections.abc import AsyncIterator
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import yaml

from matriarch.agent.pooler.gate import MAX_HOLD_SECONDS
from matriarch.agent.pooler.main import Environment, Mounted
from matriarch.agent.pooler.main import Pooler as Process
from matriarch.api.cluster.defaults import fill
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.common.errors import Unavailable
from matriarch.decide.cluster.conditions import cluster_conditions
from matriarch.decide.cluster.facts import ClusterSnapshot, DesiredCluster, Pooler
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.postgres.config.hba import render_hba
from matriarch.postgres.config.parameters import validate
from matriarch.postgres.config.preload import GATE_LIBRARY, SYNC_WAIT, split_by_presence
from matriarch.resources import names, secrets
from matriarch.resources.blueprint import Blueprint
from matriarch.resources.config import KEY, PRELOAD, config
from matriarch.resources.pooler import hosts, pooler


def blueprint(pooler: dict[str, Any] | None, **spec: Any) -> Blueprint:
    full_spec = {"version": "17", "instances": 3, "storage": {"size": "1Gi"}, **spec}
    if pooler is not None:
        full_spec["pooler"] = pooler
    cluster = DatabaseCluster.model_validate(
        {"metadata": {"name": "orders", "namespace": "prod", "uid": "u"}, "spec": full_spec}
    )
    return Blueprint(cluster, fill("orders", cluster.spec), "users/own:1", pooler_image="operators:1")


def manifests(**options: Any) -> dict[tuple[str, str], dict[str, Any]]:
    return {(o["kind"], o["metadata"]["name"]): o for o in pooler(blueprint(options))}


def settings(**options: Any) -> configparser.SectionProxy:
    parser = configparser.ConfigParser(interpolation=None)
    parser.read_string(manifests(**options)["ConfigMap", "orders-pooler"]["data"]["pgbouncer-rw.ini"])
    assert parser["databases"]["*"].startswith("host=orders-rw.prod.svc port=5432")
    return parser["pgbouncer"]


def test_no_pooler_no_objects() -> None:
    assert pooler(blueprint(None)) == []


def test_the_defaults_are_those_of_the_requirements() -> None:
    found = settings()
    assert (found["min_pool_size"], found["default_pool_size"]) == ("2", "10")
    times = ("query_wait_timeout", "server_connect_timeout", "server_idle_timeout")
    assert {found[t] for t in times} == {"30"}
    assert (found["pool_mode"], found["max_client_conn"]) == ("transaction", "1000")


@pytest.mark.parametrize(
    ("options", "resets"),
    [({}, True), ({"resetSessions": True}, True), ({"resetSessions": False}, False), ({"poolMode": "session"}, False)],
)
def test_sessions_are_reset_after_every_transaction_by_default(options: dict[str, Any], resets: bool) -> None:
    assert settings(**options).getboolean("server_reset_query_always", fallback=False) is resets


def test_clients_wait_for_longer_than_a_pause() -> None:
    assert settings(pauseTimeoutMilliseconds=30_000)["query_wait_timeout"] == "40"


def test_everything_is_settable() -> None:
    found = settings(
        poolMode="session",
        minConnections=0,
        maxConnections=3,
        maxClients=7,
        acquireTimeoutMilliseconds=500,
        connectTimeoutMilliseconds=2500,
        idleTimeoutMilliseconds=1000,
        lifetimeMilliseconds=60_000,
    )
    assert (found["min_pool_size"], found["default_pool_size"], found["max_client_conn"]) == ("0", "3", "7")
    times = ("query_wait_timeout", "server_connect_timeout", "server_idle_timeout", "server_lifetime")
    assert [found[t] for t in times] == ["0.5", "2.5", "1", "60"]


def test_both_sides_are_encrypted_and_the_server_is_checked_by_name() -> None:
    found = settings()
    assert found["server_tls_sslmode"] == "verify-full"
    assert found["client_tls_sslmode"] == "require"
    assert found["auth_type"] == "md5", "md5 uses SCRAM for roles with a SCRAM verifier"
    assert "admin_users" not in found


@pytest.mark.parametrize(("mode", "services"), [(None, {"rw"}), ("rw", {"rw"}), ("ro", {"ro"}), ("both", {"rw", "ro"})])
def test_each_mode_has_deployment_service_and_budget(mode: str | None, services: set[str]) -> None:
    found = manifests(**({"mode": mode} if mode else {}))
    for kind in ("Deployment", "Service", "PodDisruptionBudget"):
        assert {n for k, n in found if k == kind} == {f"orders-pooler-{d}" for d in services}


def test_a_single_pod_has_no_budget_or_its_node_could_not_be_drained() -> None:
    assert not [k for k in manifests(instances=1) if k[0] == "PodDisruptionBudget"]


def test_pods_are_restricted_spread_and_never_taken_for_instances() -> None:
    template = manifests()["Deployment", "orders-pooler-rw"]["spec"]["template"]
    assert names.CLUSTER_LABEL not in template["metadata"]["labels"]
    assert not names.selector("orders").items() <= template["metadata"]["labels"].items()
    spec = template["spec"]
    (container,) = template["spec"]["containers"]
    assert spec["securityContext"]["runAsNonRoot"]
    assert spec["securityContext"]["seccompProfile"] == {"type": "RuntimeDefault"}
    assert container["securityContext"] == {
        "allowPrivilegeEscalation": False,
        "readOnlyRootFilesystem": True,
        "capabilities": {"drop": ["ALL"]},
    }
    assert spec["affinity"]["podAntiAffinity"]
    assert container["image"] == "operators:1", "a user's image need not have PgBouncer"


def test_the_account_may_watch_only_its_slices_its_route_and_its_settings() -> None:
    rule, route, settings = manifests(mode="both")["Role", "orders-pooler"]["rules"]
    assert settings == {**rule, "apiGroups": [""], "resources": ["configmaps"], "resourceNames": ["orders-pooler"]}
    assert route == {**rule, "apiGroups": [""], "resources": ["secrets"], "resourceNames": ["orders-pooler-route"]}
    assert rule["resourceNames"] == ["orders-rw", "orders-ro"]
    assert set(rule["verbs"]) == {"get", "list", "watch"}
    assert rule["resources"] == ["endpointslices"]


def test_template_hash_ignores_reloadable_settings() -> None:
    def stamp(**options: Any) -> str:
        return str(manifests(**options)["Deployment", "orders-pooler-rw"]["metadata"]["annotations"][names.POD_HASH])

    for setting in ({"maxConnections": 20}, {"pauseTimeoutMilliseconds": 5000}):
        assert stamp() == stamp(**setting), "a running pooler and the agents read it again"
    assert stamp() != stamp(resources={"requests": {"cpu": "1"}})


@pytest.mark.parametrize(
    ("options", "pause"),
    [(None, None), ({}, 3000), ({"pauseTimeoutMilliseconds": 500}, 500), ({"poolMode": "session"}, None)],
)
def test_a_switchover_waits_for_transactions_and_not_for_sessions(
    options: dict[str, Any] | None, pause: int | None
) -> None:
    document = json.loads(config(blueprint(options), "orders-1")["data"][KEY])
    assert document["pooler_pause"] == pause


def test_the_certificate_has_the_services_names() -> None:
    assert {"orders-pooler-rw.prod.svc", "orders-pooler-ro", "orders-pooler-rw.prod.svc.cluster.local"} <= hosts(
        blueprint({})
    )


def _secret(b: Blueprint, name: str = "orders-app") -> dict[str, str]:
    found = secrets.credentials(b, name, user="app", database="app", password="p/w", authority="CA")
    return {key: base64.b64decode(value).decode() for key, value in found["data"].items()}


@pytest.mark.parametrize("field", ["uri-libpq", "service", "pooler-uri-libpq"])
def test_libpq_fields_detect_silent_connection_loss(field: str) -> None:
    text = _secret(blueprint({}))[field]
    for setting in ("tcp_user_timeout=2000", "keepalives=1", "keepalives_idle=2"):
        assert setting in text


def test_a_login_through_the_pooler_outlasts_a_hold() -> None:
    """libpq's `connect_timeout` covers the whole login, which waits meanwhile."""
    found = _secret(blueprint({"mode": "both"}))
    direct, *pooled = found["service"].split("\n\n")
    for text in (found["uri-libpq"], direct):
        assert re.findall(r"connect_timeout=(\d+)", text) == ["2"]
    for text in (found["pooler-uri-libpq"], found["pooler-ro-uri-libpq"], *pooled):
        (seconds,) = re.findall(r"connect_timeout=(\d+)", text)
        assert int(seconds) > MAX_HOLD_SECONDS


def test_clients_can_connect_while_writes_are_stopped() -> None:
    """A full volume makes sessions read-only, so a client that requires read-write would reject the primary."""
    found = _secret(blueprint({"mode": "both"}))
    assert found["uri-libpq"].endswith("&target_session_attrs=primary")
    assert [key for key, value in found.items() if "target_session_attrs" in value] == ["uri-libpq"]


@pytest.mark.parametrize("primary_only", [False, True])
def test_existing_secret_keeps_its_libpq_uri(primary_only: bool) -> None:
    login = secrets.Login("app", "p", "app")
    existing = {"data": secrets.credential_data("orders", "prod", login, "CA", ["rw"], primary_only=primary_only)}
    desired = secrets.credentials(
        blueprint({}), "orders-app", user="app", database="app", password="p", authority="CA", existing=existing
    )
    assert desired["data"] == existing["data"]


def test_jdbc_fields_use_options_that_driver_supports() -> None:
    found = _secret(blueprint({}))
    for field in ("jdbc-uri", "pooler-jdbc-uri"):
        assert found[field].endswith("&sslmode=require&connectTimeout=2&tcpKeepAlive=true")


def test_app_secret_has_pooler_entries_only_with_pooler() -> None:
    both = _secret(blueprint({"mode": "both"}))
    assert both["pooler-uri"] == "postgresql://app:p%2Fw@orders-pooler-rw.prod.svc:5432/app"
    assert both["pooler-ro-host"] == "orders-pooler-ro.prod.svc"
    assert both["pgpass"].count("\n") == 3
    assert {"[orders]", "[orders-pooler-rw]", "[orders-pooler-ro]"} <= set(both["service"].split())
    assert not [k for k in _secret(blueprint(None)) if k.startswith("pooler")]
    assert not [k for k in _secret(blueprint({}), "orders-superuser") if k.startswith("pooler")]


def test_pooler_is_admitted_only_when_clients_are() -> None:
    def rule(*, clients: bool) -> str:
        lines = render_hba(clients=clients).splitlines()
        return next(line.split()[-1] for line in lines if "matriarch_pooler" in line)

    assert (rule(clients=True), rule(clients=False)) == ("cert", "reject")


def _condition(*poolers: Pooler) -> tuple[str, str, str]:
    desired = DesiredCluster("orders", ("orders-1",), poolers=("orders-pooler-rw",))
    found = cluster_conditions(
        ClusterSnapshot(desired, (), poolers=poolers), Verdict(Readiness.READY, "A", "b"), datetime.now(UTC)
    )
    condition = next(c for c in found if c.type == "PoolerAvailable")
    return condition.status, condition.reason, condition.message


def test_condition_reports_pooler_availability() -> None:
    assert _condition()[:2] == ("False", "NoPod")
    assert _condition(Pooler("orders-pooler-rw", 2, 0, 2))[:2] == ("False", "NoPod")
    assert _condition(Pooler("orders-pooler-rw", 2, 1, 2)) == (
        "True",
        "PodsReady",
        "orders-pooler-rw: 1 of 2 Pods are ready",
    )
    assert _condition(Pooler("orders-pooler-rw", 2, 2, 2))[2] == "Connections are accepted by orders-pooler-rw."


def test_preloaded_libraries_may_be_missing_from_custom_image() -> None:
    assert PRELOAD[0] == SYNC_WAIT
    assert split_by_presence(PRELOAD, ["pg_stat_statements.so", "x.so"]) == (
        ("pg_stat_statements",),
        (SYNC_WAIT, GATE_LIBRARY),
    )
    assert split_by_presence(PRELOAD, [f"{name}.so" for name in PRELOAD]) == (PRELOAD, ())


@pytest.mark.parametrize("level", ["error", "LOG", "fatal", "panic"])
def test_log_level_that_hides_cancelled_waits_is_refused(level: str) -> None:
    (found,) = validate({"log_min_messages": level}, "17")
    assert "cancelled waits for replication" in found.message
    assert validate({"log_min_messages": "warning"}, "17") == []


def test_the_objects_are_plain_data() -> None:
    for manifest in pooler(blueprint({"mode": "both"})):
        assert yaml.safe_load(yaml.safe_dump(manifest)) == manifest


async def test_failed_reload_is_retried(tmp_path: Path) -> None:
    file = tmp_path / "pgbouncer.ini"
    failures = [Unavailable("no answer within 2 s")]
    read = list[str]()

    async def reload() -> None:
        if failures:
            raise failures.pop()
        read.append(file.read_text())

    file.write_text("old")
    mounted = Mounted([file], reload)
    await mounted.poll()
    assert read == []
    file.write_text("new")
    os.utime(file, ns=(1, 1))
    with pytest.raises(Unavailable):
        await mounted.poll()
    for _ in range(2):
        await mounted.poll()
    assert read == ["new"]


async def test_read_pooler_logs_in_when_replica_appears(monkeypatch: pytest.MonkeyPatch) -> None:
    """PgBouncer refuses the first login after a time without a replica."""
    calls = list[str]()

    async def watch(*_: Any, **__: Any) -> AsyncIterator[tuple[str, dict[str, Any]]]:
        for addresses in ([], ["192.0.2.1"], ["192.0.2.1"], []):
            yield "MODIFIED", {"endpoints": [{"addresses": addresses}]}

    async def query(command: str) -> None:
        calls.append(command)

    async def first_login(_: Path) -> None:
        calls.append("login")

    monkeypatch.setattr("matriarch.agent.pooler.main.first_login", first_login)
    env = Environment("orders", "prod", "ro")
    pod = SimpleNamespace(
        env=env, kube=SimpleNamespace(watch=watch), console=SimpleNamespace(query=query), replicas=None
    )
    await Process._read_service(pod)  # type: ignore[arg-type]  # a minimal fake
    assert calls == ["RECONNECT", "login", "RECONNECT"]


def test_only_the_read_pooler_relies_on_a_short_tcp_timeout() -> None:
    files = manifests(mode="both")["ConfigMap", "orders-pooler"]["data"]
    timeouts = {name: re.findall(r"tcp_user_timeout = (\d+)", text) for name, text in files.items()}
    assert timeouts == {"pgbouncer-rw.ini": ["30000"], "pgbouncer-ro.ini": ["5000"]}
