"""A replica cluster whose source is a WAL archive: Pod volumes, agent configuration, status and promotion."""

from __future__ import annotations

import json
import time
from contextlib import nullcontext
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from matriarch.agent.clock import boottime
from matriarch.agent.config import ClusterConfig, Environment
from matriarch.agent.postgres.facts import CloneProgress, ServerStatus
from matriarch.agent.replica_cluster.source_archive import SourceArchive
from matriarch.agent.replica_cluster.source_follower import WAL_REMOVED_AFTER, SourceFollower
from matriarch.agent.state import PostgresState, StandbyState, StatusReport
from matriarch.api.cluster.defaults import fill
from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.backup.postgresql.wal_archive.report import FollowerReport
from matriarch.common.errors import Unavailable
from matriarch.controller.cluster.facts import agent
from matriarch.controller.cluster.spec import desired_cluster, source_conflicts
from matriarch.decide.cluster.facts import Site
from matriarch.decide.cluster.plan import decide
from matriarch.decide.ha.member import Member
from matriarch.decide.replica_cluster import promotion, source
from matriarch.decide.replica_cluster import status as replica_cluster_status
from matriarch.decide.replica_cluster.promotion import PromotionRequest
from matriarch.decide.verdict import Readiness
from matriarch.postgres.config.settings import StreamSettings, parse_stream, render_stream
from matriarch.postgres.source_conninfo import receiver_conninfo
from matriarch.postgres.timeline import Switch, WalPosition
from matriarch.repository.spec import S3Store
from matriarch.resources.blueprint import Blueprint
from matriarch.resources.config import KEY, config
from matriarch.resources.pod import pod, pod_hash
from tests.specs.api_manifests import REPLICA, S3, SOURCE_ARCHIVE, manifest
from tests.unit.decide.replica_cluster.sample_leases import FOLLOWS, HERE
from tests.unit.decide.replica_cluster.sample_status import NOW, facts
from tests.unit.support.agent_fakes import FakeInstance, FakeServer

ENVIRONMENT = Environment("dr", "n", "dr-1", "10.0.0.1", "pod", "node", "claim")
ARCHIVE_ONLY = {"enabled": True, "source": {"archive": SOURCE_ARCHIVE}}
HOST_AND_ARCHIVE = {"enabled": True, "source": {**REPLICA["source"], "archive": SOURCE_ARCHIVE}}


def blueprint(name: str = "dr", namespace: str = "away", **change: Any) -> Blueprint:
    resource = manifest("DatabaseCluster", change, name=name)
    resource["metadata"] |= {"namespace": namespace, "uid": "u", "generation": 1}
    parsed = DatabaseCluster.model_validate(resource)
    return Blueprint(parsed, fill(name, parsed.spec), "image")


def agent_config(cluster: Blueprint) -> ClusterConfig:
    return ClusterConfig.parse(json.loads(config(cluster, "dr-1")["data"][KEY]))


def volumes(cluster: Blueprint) -> dict[str, Any]:
    """Return the Pod's volumes by name, and assert that all of them are mounted."""
    spec = pod(cluster, "dr-1", "uid")["spec"]
    mounted = {m["name"] for m in spec["containers"][0]["volumeMounts"]}
    pod_volumes = {v["name"]: v for v in spec["volumes"]}
    assert set(pod_volumes) <= mounted
    return pod_volumes


def test_source_with_only_an_archive() -> None:
    cluster = blueprint(replica=ARCHIVE_ONLY)
    replica = agent_config(cluster).replica
    assert replica is not None
    archive = replica.archive
    assert archive.bucket == S3Store(bucket="backups", prefix="prod/orders-7412345678901234567", region="us-east-1")
    assert (archive.keys, archive.max_rate) == (("backup-key",), None)
    assert replica.host == ""
    assert receiver_conninfo(replica.upstream(ENVIRONMENT)) == "", "there is no server to stream from"

    pod_volumes = volumes(cluster)
    assert "source" not in pod_volumes
    assert pod_volumes["source-store"]["projected"]["sources"][0]["secret"]["name"] == "s3"
    assert pod_volumes["source-key"]["projected"]["sources"][0]["secret"]["name"] == "orders-backup-key"
    assert desired_cluster(cluster).source == "the archive prod/orders-7412345678901234567"


def test_source_with_host_and_archive() -> None:
    cluster = blueprint(replica=HOST_AND_ARCHIVE)
    replica = agent_config(cluster).replica
    assert replica is not None
    assert "orders-rw.prod.svc" in receiver_conninfo(replica.upstream(ENVIRONMENT))
    assert {"source", "source-store", "source-key"} <= set(volumes(cluster))
    assert desired_cluster(cluster).source == "orders-rw.prod.svc"


def test_source_with_only_a_host_has_no_archive_settings() -> None:
    pod_volumes = volumes(blueprint(replica=REPLICA))
    assert "source" in pod_volumes
    assert not {"source-store", "source-key"} & set(pod_volumes)
    assert '"archive"' not in config(blueprint(replica=REPLICA), "dr-1")["data"][KEY]


def test_a_promotion_replaces_no_pod() -> None:
    after = {**ARCHIVE_ONLY, "enabled": False, "promotion": "forced"}
    assert pod_hash(blueprint(replica=ARCHIVE_ONLY), "dr-1") == pod_hash(blueprint(replica=after), "dr-1")


@pytest.mark.parametrize(
    ("name", "namespace", "store", "refused"),
    [
        ("orders", "prod", {"s3": S3}, True),
        ("orders", "prod", {"s3": {**S3, "prefix": "dr"}}, False),
        ("orders", "prod", {"s3": {**S3, "endpoint": "https://other.example"}}, False),
        ("orders", "away", {"s3": S3}, False),
        ("dr", "prod", {"s3": S3}, False),
    ],
)
def test_backup_store_must_not_overlap_source_archive(name: str, namespace: str, store: Any, *, refused: bool) -> None:
    """A copy has its source's system identifier, which is a part of the folder's name."""
    cluster = blueprint(name, namespace, replica=ARCHIVE_ONLY, backup={"stores": [{"name": "main", **store}]})
    conflicting_fields = [conflict.partition(":")[0] for conflict in source_conflicts(cluster)]
    assert conflicting_fields == (["spec.backup.stores"] if refused else [])


def test_restore_command_round_trips_through_stream_settings() -> None:
    plain = StreamSettings("", "host=a", "s")
    assert "restore_command" not in render_stream(plain)
    archive = replace(plain, restore_command="fetch '%f' %p || exit 1")
    text = render_stream(archive)
    assert "restore_command = 'fetch ''%f'' %p || exit 1'\n" in text
    assert "wal_retrieve_retry_interval = '5s'\n" in text
    assert parse_stream(text) == archive
    assert parse_stream(render_stream(plain)) == plain


@pytest.mark.parametrize("designated", ["dr-1", "dr-2"])
def test_clone_is_abandoned_when_another_instance_becomes_designated_primary(designated: str) -> None:
    """The instance can then clone from the designated primary, which has the WAL that it needs."""
    lease = replace(FOLLOWS, holder=Member(designated, "new"))
    instance: Any = FakeInstance(env=ENVIRONMENT, lease=lease, report=StatusReport(reason=""))
    follower = SourceFollower(instance)
    with (
        nullcontext()
        if designated == "dr-1"
        else pytest.raises(Unavailable, match="dr-2 is now the designated primary")
    ):
        follower._progress_in_place(CloneProgress("copy", 1 << 20, 4 << 20))
    assert instance.report.reason == ("copy: 1 MiB, 25 %" if designated == "dr-1" else "")


COMMITTED_AT = datetime(2026, 3, 1, 14, 5, 59, tzinfo=UTC)


def test_condition_reports_replay_position_and_streaming_problem() -> None:
    replays = Site(replays=True, last_commit=COMMITTED_AT)
    assert decide(facts(site=replays), NOW).verdict.readiness == Readiness.READY
    (_, condition) = replica_cluster_status.conditions(facts(site=replays))
    assert (condition.type, condition.status, condition.reason) == ("FollowsSource", "True", "ReplayingArchive")
    assert (
        condition.message
        == "dr-1 replays the WAL archive of the source, up to a transaction committed at 2026-03-01 14:05 UTC."
    )

    # A streaming problem is mentioned while the archive is replayed.
    later = replace(
        replays, last_commit=COMMITTED_AT + timedelta(milliseconds=500), problem="orders-rw does not answer"
    )
    (_, condition) = replica_cluster_status.conditions(facts(site=later))
    assert condition.message.endswith("14:05 UTC, because streaming is unavailable: orders-rw does not answer.")

    # Without replay, a problem makes the condition false.
    gap = Site(problem="the archive lacks 000000010000000000000005")
    (_, condition) = replica_cluster_status.conditions(facts(site=gap))
    assert (condition.status, condition.message) == ("False", "the archive lacks 000000010000000000000005.")


def test_archive_replay_is_parsed_from_agent_status() -> None:
    site = agent({"site": {"replays": True, "last_commit": COMMITTED_AT.isoformat()}}).site
    assert site == Site(replays=True, last_commit=COMMITTED_AT)
    assert agent({"site": {"streaming": True, "last_commit": ""}}).site == Site(streaming=True)


def test_forced_promotion_replays_whole_archive_first() -> None:
    promotion_facts = promotion.PromotionFacts(
        FOLLOWS, PromotionRequest(enabled=False, forced=True), HERE, 620, archive_blocker="the rest comes first"
    )
    verdict = promotion.verdict(promotion_facts)
    assert (verdict.kind, verdict.why) == ("wait", f"the rest comes first; this cluster is at {HERE}")
    assert promotion.verdict(replace(promotion_facts, archive_blocker="")).kind == "promote"


def server(position: WalPosition) -> ServerStatus:
    """A standby without a stream."""
    return ServerStatus(
        in_recovery=True,
        timeline=position.timeline,
        flushed_lsn=0,
        received_lsn=position.lsn,
        replayed_lsn=position.lsn,
        lag_seconds=None,
        system_identifier="7",
        version="17",
        started=COMMITTED_AT,
    )


def source_archive(report: FollowerReport) -> SourceArchive:
    """Return a source archive with the given report, 30 s after a forced promotion was requested."""
    instance: Any = FakeInstance(
        config=agent_config(blueprint(replica=HOST_AND_ARCHIVE)),
        lease=FOLLOWS,
        postgres=PostgresState(system_identifier="7"),
    )
    archive = SourceArchive(instance)
    archive._report = report
    archive._reported_at = time.monotonic()
    archive._promotion_requested_at = archive._reported_at - 30
    return archive


@pytest.mark.parametrize(
    ("report", "waits_for"),
    [
        pytest.param(FollowerReport(timeline=2, line=((2, 1, 100),)), "replayed first", id="still delivering WAL"),
        pytest.param(FollowerReport(timeline=2, line=((2, 1, 100),), ended=5.0), "", id="at its end"),
        pytest.param(FollowerReport(timeline=1, looked=5.0), "", id="older than the local timeline"),
        pytest.param(FollowerReport(timeline=1, looked=40.0), "replayed first", id="older when it was last read"),
        pytest.param(
            FollowerReport(timeline=3, line=((2, 1, 100), (3, 2, 600)), ended=5.0),
            "re-cloned",
            id="forked before the local position",
        ),
        pytest.param(
            FollowerReport(failing=1e6, error="The key is wrong.", refused=True),
            "The key is wrong. Fix",
            id="refused",
        ),
    ],
)
def test_forced_promotion_blockers(report: FollowerReport, waits_for: str) -> None:
    blocker = source_archive(report).promotion_blocker(server(HERE), wanted=True)
    assert waits_for in blocker
    assert bool(blocker) is bool(waits_for)


async def test_clone_time_does_not_count_as_archive_outage() -> None:
    archive = source_archive(FollowerReport(timeline=2))
    archive._promotion_requested_at -= 3600
    fill = AsyncMock(side_effect=Unavailable("the store does not answer"))
    archive._instance.server = FakeServer(replace_with=fill)  # type: ignore[assignment]  # all it needs
    with pytest.raises(Unavailable):
        await archive.copy("7", lambda _: None)
    assert archive.promotion_blocker(server(HERE), wanted=True), "the reader has yet to begin"


@pytest.mark.parametrize("forced", [False, True])
async def test_diverged_replica_is_recloned_only_for_forced_promotion(
    monkeypatch: pytest.MonkeyPatch, *, forced: bool
) -> None:
    overrides = {"enabled": False, "promotion": "forced"} if forced else {}
    follower, clone = make_follower(monkeypatch, replica={**HOST_AND_ARCHIVE, **overrides})
    follower._source_status = source.SourceStatus("7", 3, (Switch(2, 1, 100), Switch(3, 2, 600)))
    follower._by_archive = True
    await follower._decide(FOLLOWS)
    assert clone.await_count == forced
    assert ("the rewind starts when orders-rw.prod.svc responds" in follower._error) is not forced


async def test_wrong_key_is_reported_before_suggesting_reclone(monkeypatch: pytest.MonkeyPatch) -> None:
    follower, _ = make_follower(monkeypatch, replica=HOST_AND_ARCHIVE)
    follower._instance.standby.following = follower.key
    follower._source_status = source.SourceStatus("7", 2, (Switch(2, 1, 100),))
    follower._streamed_at = boottime() - 2 * WAL_REMOVED_AFTER
    follower.archive._report = FollowerReport(error="The key is wrong.")
    follower.archive._reported_at = time.monotonic()
    await follower._decide(FOLLOWS)
    assert follower._error == "The key is wrong."

    follower.archive._report = FollowerReport()
    await follower._decide(FOLLOWS)
    assert "responds but sends no WAL" in follower._error


def make_follower(monkeypatch: pytest.MonkeyPatch, **change: Any) -> tuple[SourceFollower, AsyncMock]:
    """Return a designated primary at HERE, and its mocked `clone`."""
    instance: Any = FakeInstance(
        config=agent_config(blueprint(**change)),
        lease=FOLLOWS,
        postgres=PostgresState(system_identifier="7"),
        position=AsyncMock(return_value=HERE),
        data_discard_blocker=lambda _: "",
        standby=StandbyState(following=None),
    )
    follower = SourceFollower(instance)
    clone = AsyncMock()
    monkeypatch.setattr(follower, "clone", clone)
    return follower, clone


async def test_prefetched_wal_is_removed_after_promotion(tmp_path: Path) -> None:
    spool = tmp_path / "source-spool"
    spool.mkdir()
    (spool / "000000010000000000000005").touch()
    server = FakeServer(paths=SimpleNamespace(volume=tmp_path))
    instance: Any = FakeInstance(
        config=None,
        lease=replace(FOLLOWS, mode="follow"),
        postgres=PostgresState(system_identifier=""),
        busy="",
        server=server,
    )
    archive = SourceArchive(instance)
    await archive._poll()
    assert spool.exists()
    instance.lease = replace(FOLLOWS, mode="alone")
    await archive._poll()
    assert not spool.exists()


def test_folder_name_identifies_archive_of_another_system() -> None:
    assert source.other_system("a/prod/orders-7412345678901234567", "7412345678901234567") == ""
    assert source.other_system("a/by-hand", "7412345678901234567") == ""
    assert "belongs to database system 7412345678901234568" in source.other_system(
        "prod/orders-7412345678901234568", "7412345678901234567"
    )
