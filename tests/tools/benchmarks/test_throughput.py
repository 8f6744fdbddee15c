"""The pure parts of the throughput bench."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from bench.cluster.plain_postgresql import OF_THE_CLUSTER, objects, settings_file
from bench.cluster.throughput import operator_processes, order, ratios, transactions, usage
from bench.common.processes import Process
from dev.host import DevError

PGBENCH_OUTPUT = """\
transaction type: <builtin: TPC-B (sort of)>
number of transactions actually processed: 5012
number of failed transactions: 0 (0.000%)
latency average = 31.9 ms
initial connection time = 20.141 ms
tps = 250.715401 (without initial connection time)
"""


def test_tps_is_parsed_from_pgbench_output() -> None:
    assert transactions(PGBENCH_OUTPUT) == pytest.approx(250.715401)


def test_missing_tps_raises_an_error_with_the_output() -> None:
    with pytest.raises(DevError, match="could not connect"):
        transactions("pgbench: error: could not connect")


def test_pair_order_alternates_and_ratio_is_matriarch_over_plain() -> None:
    assert [order(n)[0] for n in range(4)] == ["ours", "plain", "ours", "plain"]
    assert all(set(order(n)) == {"ours", "plain"} for n in range(2))
    assert ratios([(98.0, 100.0), (50.0, 40.0)]) == [0.98, 1.25]


def test_process_usage_is_read_from_proc(tmp_path: Path) -> None:
    folder = tmp_path / "7"
    folder.mkdir()
    (folder / "smaps_rollup").write_text("55d0-7ffe ---p 00000000 00:00 0 [rollup]\nRss:  9000 kB\nPss:    2048 kB\n")
    (folder / "stat").write_text("7 (a name) with) S 1 7 7 0 -1 4194560 100 0 0 0 150 50 3 4 20 0 1 0 999 1 1\n")
    seen = usage(7, tmp_path)
    assert seen.pss == 2 << 20
    assert seen.cpu == pytest.approx(200 / os.sysconf("SC_CLK_TCK"))


def test_companions_exclude_postgres_and_pause() -> None:
    matriarch_processes = [
        Process(1, 1, 0, "python", "python -m matriarch.agent.supervisor"),
        Process(2, 2, 1, "python", "/usr/bin/python3 -m matriarch.agent.main"),
        Process(5, 5, 2, "python", "python -m matriarch.backup.postgresql.wal_archive.main"),
        Process(6, 6, 2, "python", "python -m matriarch.monitor"),
    ]
    other = [Process(3, 3, 1, "postgres", "postgres: orders-1: matriarch.agent"), Process(4, 1, 0, "pause", "/pause")]
    assert operator_processes([*other, *matriarch_processes]) == matriarch_processes


def test_plain_postgresql_copies_all_but_cluster_specific_settings() -> None:
    text = settings_file({"wal_level": "logical", "log_line_prefix": "it's ", "synchronous_standby_names": "x"})
    assert "wal_level = 'logical'\n" in text
    assert "log_line_prefix = 'it''s '\n" in text
    assert text.count("synchronous_standby_names") == 1
    assert """synchronous_standby_names = 'ANY 1 ("plain-1", "plain-2")'\n""" in text
    assert {"primary_conninfo", "cluster_name", "restart_after_crash"} <= OF_THE_CLUSTER


def test_plain_postgresql_uses_the_same_nodes_and_resources() -> None:
    spec = {"storage": {"size": "2Gi"}, "resources": {"requests": {"cpu": "50m"}}}
    manifests = objects(image="i", nodes=["n2", "n1", "n3"], settings={}, tls="t", spec=spec)
    pods = [o["spec"] for o in manifests if o["kind"] == "Pod"]
    claims = [o["spec"]["resources"]["requests"]["storage"] for o in manifests if o["kind"] == "PersistentVolumeClaim"]
    assert [p["nodeSelector"]["kubernetes.io/hostname"] for p in pods] == ["n2", "n1", "n3"]
    assert {p["containers"][0]["resources"]["requests"]["cpu"] for p in pods} == {"50m"}
    assert claims == ["2Gi"] * 3
