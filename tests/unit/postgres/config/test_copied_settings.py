"""Settings that users copy from another server, operator or pgbouncer.ini."""

import json

import pytest

from matriarch.api.cluster.defaults import fill
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.controller.cluster.spec import desired_cluster, findings
from matriarch.resources.blueprint import Blueprint
from matriarch.resources.config import KEY, config
from matriarch.resources.pooler import settings
from tests.specs.api_manifests import manifest


def blueprint(pooler, **spec):
    resource = manifest("DatabaseCluster", {"storage": {"size": "1Gi"}, "pooler": pooler, **spec})
    cluster = DatabaseCluster.model_validate(resource)
    return Blueprint(cluster, fill(cluster.metadata.name, cluster.spec), "postgres:1")


def refused(pooler=None, **parameters):
    return [f.parameter for f in findings(blueprint(pooler, parameters=parameters).defaults, own_image=False)]


@pytest.mark.parametrize(
    "copied",
    [
        {"wal_level": "replica", "archive_mode": True},
        {"max_wal_senders": 10, "max_replication_slots": "10"},
        {"log_rotation_age": 0, "log_filename": "postgresql-%a.log", "log_truncate_on_rotation": "on"},
    ],
)
def test_values_that_need_no_change_are_accepted_and_reach_no_agent(copied):
    assert refused(**copied) == []
    assert sent_to_agents(copied) == {}


def sent_to_agents(parameters):
    return json.loads(config(blueprint(None, parameters=parameters), bootstrap="initdb")["data"][KEY])["parameters"]


def test_sufficient_replication_limits_apply():
    limits = {"max_wal_senders": "20", "max_replication_slots": "64"}
    assert sent_to_agents(limits) == limits


def test_switching_a_feature_off_is_refused():
    off = {"archive_mode": "off", "max_wal_senders": 0, "wal_level": "minimal"}
    assert refused(**off) == list(off)


def test_pool_settings_take_pgbouncers_names():
    copied = {
        "default_pool_size": "60",
        "max_client_conn": "5000",
        "min_pool_size": "0",
        "query_wait_timeout": "120",
        "server_connect_timeout": "1.5",
        "server_idle_timeout": "600",
        "server_lifetime": "1800",
        "pool_mode": "transaction",
        "client_tls_sslmode": "require",
    }
    assert refused({"parameters": copied}) == []
    b = blueprint({"parameters": copied})
    lines = settings(b, b.defaults.pooler, "rw").splitlines()
    assert {f"{name} = {value}" for name, value in copied.items()} <= set(lines)
    (advice,) = desired_cluster(b).advice
    assert "120 connections" in advice


@pytest.mark.parametrize(
    ("fields", "name", "good", "bad"),
    [
        ({"maxConnections": 20}, "default_pool_size", 20, [25]),
        ({"minConnections": 0}, "min_pool_size", 0, [2]),
        ({"lifetimeMilliseconds": 1500}, "server_lifetime", 1.5, [1500]),
        ({}, "default_pool_size", 1000, [0, 1001, 1.5, "many"]),
        ({}, "query_wait_timeout", 0.1, [0, "5s", "nan"]),
        ({}, "pool_mode", "transaction", ["session"]),
        ({"poolMode": "session"}, "pool_mode", "session", ["transaction"]),
        ({}, "client_tls_sslmode", "require", ["disable"]),
    ],
)
def test_pool_settings_must_agree_with_the_fields(fields, name, good, bad):
    assert [value for value in (good, *bad) if not refused({**fields, "parameters": {name: value}})] == [good]


RSA = "ECDHE-RSA-AES256-GCM-SHA384"


@pytest.mark.parametrize(
    ("parameters", "spec", "warned"),
    [
        ({"ssl_ciphers": RSA}, {}, ["ssl_ciphers"]),
        ({"ssl_ciphers": RSA}, {"tls": {"secretName": "own"}}, []),
        ({"ssl_ciphers": RSA, "ssl_min_protocol_version": "TLSv1.3"}, {}, []),
        ({"ssl_ciphers": "ECDHE+AESGCM"}, {}, []),
        ({"ssl_ciphers": "HIHG"}, {}, []),
        ({"max_wal_size": "4GB"}, {}, ["max_wal_size"]),
        ({"max_wal_size": "4GB"}, {"storage": {"size": "20Gi"}}, []),
    ],
)
def test_values_that_do_not_fit_this_cluster_get_a_warning(parameters, spec, warned):
    advice = desired_cluster(blueprint(None, parameters=parameters, **spec)).advice
    assert [line.split()[0] for line in advice] == warned
