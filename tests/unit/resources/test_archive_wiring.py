"""WAL archive settings, from the resource to the Pods and PostgreSQL, and back into the status."""

from __future__ import annotations

import asyncio
import json
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest

from matriarch.agent.config import ArchiveSettings
from matriarch.agent.volume import archiving as module
from matriarch.agent.volume.archiving import ArchiverProcess, config_for
from matriarch.api.backup.stores import EncryptionKeyRef
from matriarch.backup.postgresql.wal_archive import main as archive_main
from matriarch.backup.postgresql.wal_archive.config import ENVIRONMENT, ArchiveConfig
from matriarch.controller.backup import store
from matriarch.controller.backup.store import StoreLocation
from matriarch.controller.cluster.facts import agent
from matriarch.controller.cluster.spec import desired_cluster
from matriarch.decide.backup.archive_health import condition
from matriarch.decide.backup.store_access import cluster_folder
from matriarch.decide.cluster.facts import Archive
from matriarch.postgres.config.settings import Archive as Mode
from matriarch.postgres.config.settings import ServerSettings, render_main
from matriarch.repository.spec import (
    AzureStore,
    ClusterIdentity,
    GcsStore,
    LocalStore,
    ObjectLock,
    S3Store,
    ServerSideEncryption,
    StoreSpec,
)
from matriarch.repository.stores.azure_credentials import CREDENTIAL_FILE
from matriarch.repository.stores.credentials import SecretEntry
from matriarch.resources.archive import keys
from matriarch.resources.blueprint import Blueprint
from matriarch.resources.config import KEY, config
from matriarch.resources.pod import pod, pod_hash
from matriarch.settings.store_url import parse_store
from tests.unit.resources.archiving import ARCHIVE, S3, agent_config, blueprint, fake_instance
from tests.unit.support.cluster_world import new_cluster


def settings(archive: Mode) -> dict[str, str]:
    text = render_main(ServerSettings(archive=archive), instance="orders-1", socket_dir="/s", tls_folder="/t")
    assignments = [line.split(" = ", 1) for line in text.splitlines() if " = " in line]
    return {name: value.strip("'") for name, value in assignments}


LOCAL = {"name": "near", "local": {"size": "1Gi"}}


@pytest.mark.parametrize(
    "backup",
    [
        pytest.param({"stores": [LOCAL, *ARCHIVE["stores"]]}, id="the first store is a volume"),
        pytest.param({**ARCHIVE, "walArchive": {"enabled": False}}, id="switched off"),
        pytest.param({**ARCHIVE, "walArchive": {"enabled": False, "store": "main"}}, id="off, and its store named"),
    ],
)
def test_store_without_archive_does_not_affect_instances(backup: dict[str, Any]) -> None:
    desired = blueprint(backup)
    assert pod_hash(blueprint(None), "orders-1") == pod_hash(desired, "orders-1")
    assert (agent_config(desired).archive, agent_config(desired).archive_ready) == (None, False)
    assert settings("off")["archive_mode"] == "off"


def test_cluster_with_bucket_can_enable_archiving_without_restart() -> None:
    """Older agents do not know the ready state, and must not start archiving."""
    ready = blueprint({"stores": ARCHIVE["stores"]})
    enabled = blueprint({"stores": ARCHIVE["stores"], "walArchive": {}})
    assert "archive" not in json.loads(config(ready, "orders-1")["data"][KEY])
    assert (agent_config(ready).archive, agent_config(ready).archive_ready) == (None, True)
    assert not desired_cluster(ready).archives
    assert desired_cluster(enabled).archives
    assert pod_hash(ready, "orders-1") == pod_hash(enabled, "orders-1")
    assert settings("ready")["archive_mode"] == settings("on")["archive_mode"] == "always"
    assert settings("ready")["archive_command"] == "/bin/true"


def test_enabled_archive_sets_config_and_mounts() -> None:
    desired = blueprint(ARCHIVE)
    assert agent_config(desired).archive == ArchiveSettings(
        bucket=S3Store(bucket="backups", prefix="a", region="us-east-1", endpoint="https://s3.example"),
        credentials=(
            SecretEntry(file="access-key", secret="s3", keys=("ACCESS_KEY_ID", "AWS_ACCESS_KEY_ID")),
            SecretEntry(file="secret-key", secret="s3", keys=("SECRET_ACCESS_KEY", "AWS_SECRET_ACCESS_KEY")),
        ),
        keys=("backup-key",),
        max_rate=20 << 20,
        name="main",
    )
    values = settings("on")
    assert (values["archive_mode"], values["archive_command"]) == ("always", "/usr/local/bin/matriarch-wal push %p %f")
    assert values["archive_timeout"] == "20min"
    spec = pod(desired, "orders-1", "claim")["spec"]
    volumes = {v["name"]: v["projected"]["sources"] for v in spec["volumes"] if "projected" in v}
    mounts = {m["name"]: m["mountPath"] for m in spec["containers"][0]["volumeMounts"]}
    assert mounts["archive-store"] == "/etc/matriarch/archive-store"
    assert mounts["archive-key"] == "/etc/matriarch/archive-key"
    assert [s["secret"]["name"] for s in volumes["archive-store"]] == ["s3"]
    assert [s["secret"]["name"] for s in volumes["archive-key"]] == ["orders-backup-key"]
    assert all(s["secret"]["optional"] for sources in volumes.values() for s in sources)
    assert pod_hash(desired, "orders-1") != pod_hash(blueprint(None), "orders-1")


def keys_of(desired: Blueprint) -> list[tuple[str, bool, str]]:
    """Return the Secret name, the optional flag and the file name of each key that a Pod mounts."""
    volume = next(v for v in pod(desired, "orders-1", "claim")["spec"]["volumes"] if v["name"] == "archive-key")
    found = [s["secret"] for s in volume["projected"]["sources"]]
    return [(s["name"], s["optional"], s["items"][0]["path"]) for s in found]


def after_status_update(desired: Blueprint, spec: Blueprint | None = None) -> Blueprint:
    """Return the next reconcile's blueprint, with the keys of `desired` in its status and optionally a changed spec."""
    status = desired.cluster.status.model_copy(update={"archive_keys": list(keys(desired))})
    after = spec or desired
    return replace(after, cluster=after.cluster.model_copy(update={"status": status}))


def test_archive_uses_store_key_and_keeps_earlier_keys() -> None:
    with_cluster_key = blueprint(ARCHIVE)
    with_store_key = blueprint(
        {**ARCHIVE, "stores": [{**ARCHIVE["stores"][0], "encryption": {"keySecret": {"name": "own"}}}]}
    )
    assert keys_of(with_store_key) == [("own", True, "backup-key")]
    both = [("own", True, "backup-key"), ("orders-backup-key", True, "backup-key.1")]
    changed = after_status_update(with_cluster_key, with_store_key)
    assert keys_of(changed) == keys_of(after_status_update(changed)) == both
    assert pod_hash(after_status_update(with_cluster_key), "orders-1") == pod_hash(with_cluster_key, "orders-1"), (
        "recording keys replaces no Pod"
    )
    off = replace(changed, defaults=replace(changed.defaults, wal_archive=None))
    assert keys_of(after_status_update(off, with_store_key)) == both, "it may be switched on again"


def test_earlier_keys_apply_only_to_archive_store() -> None:
    desired = blueprint({**ARCHIVE, "stores": [*ARCHIVE["stores"], {"name": "far", "s3": S3}]})
    old = EncryptionKeyRef(name="old", key="key")
    new = EncryptionKeyRef(name="new", key="key")
    status = desired.cluster.status.model_copy(update={"archive_keys": [new, old]})
    cluster = desired.cluster.model_copy(update={"status": status})
    main, far = desired.cluster.spec.backup.stores if desired.cluster.spec.backup else ()
    place = StoreLocation(store=main, folder="f", key=old, cluster="orders")
    assert store.with_archive(place, cluster).earlier == (new,)
    assert store.with_archive(replace(place, key=new), cluster).earlier == (old,)
    assert store.with_archive(replace(place, key=None), cluster).earlier == ()
    assert store.with_archive(replace(place, store=far), cluster).earlier == ()
    assert store.with_archive(place, None).earlier == ()
    assert desired.cluster.spec.backup is not None
    off = desired.cluster.spec.model_copy(
        update={"backup": desired.cluster.spec.backup.model_copy(update={"wal_archive": None})}
    )
    assert store.with_archive(place, cluster.model_copy(update={"spec": off})).earlier == (new,), "WAL stays"


@pytest.mark.parametrize(("setting", "is_optional"), [(None, False), ("required", False), ("optional", True)])
def test_conditional_writes_setting_reaches_the_archiver(setting: str | None, is_optional: bool) -> None:
    desired = blueprint({**ARCHIVE, "walArchive": {"conditionalWrites": setting}})
    archive = agent_config(desired).archive
    assert archive is not None
    assert config_for(fake_instance(Path("/x"), archive), archive).conditional_writes_optional == is_optional
    assert ("conditional_writes" in config(desired, "orders-1")["data"][KEY]) == is_optional
    assert pod_hash(desired, "orders-1") == pod_hash(blueprint(ARCHIVE), "orders-1")


def test_google_bucket_reaches_the_archiver_and_the_jobs() -> None:
    """A key is mounted like S3 credentials. Without one, Google's default credential chain applies."""
    gcs = {"bucket": "acme-backups", "prefix": "/a/", "projectId": "acme", "credentials": {"secretName": "gcs"}}
    desired = blueprint({**ARCHIVE, "stores": [{"name": "main", "gcs": gcs}]})
    archive = agent_config(desired).archive
    assert archive is not None
    assert archive.max_rate == 20 << 20
    spec = pod(desired, "orders-1", "claim")["spec"]
    (source,) = next(v for v in spec["volumes"] if v["name"] == "archive-store")["projected"]["sources"]
    assert source["secret"] == {"name": "gcs", "items": [{"key": "key.json", "path": "key.json"}], "optional": True}
    store_spec = config_for(fake_instance(Path("/x"), archive), archive).store
    assert store_spec == StoreSpec(
        gcs=GcsStore(bucket="acme-backups", prefix="a", project="acme", credentials="/etc/matriarch/archive-store")
    )
    place = StoreLocation(store=desired.cluster.spec.backup.stores[0], folder="f", key=None, cluster="orders")  # type: ignore[union-attr]
    assert store.spec(place) == StoreSpec(gcs=GcsStore(bucket="acme-backups", prefix="a/f", project="acme"))
    assert store.address(place) == "gs://acme-backups/a/f"
    assert [(f.secret, dict(f.files)) for f in store.store_files(place)] == [("gcs", {"key.json": "key.json"})]
    assert store.claim(place) is None
    assert not store.has_delete_credentials(place)

    del gcs["credentials"]
    desired = blueprint({**ARCHIVE, "stores": [{"name": "main", "gcs": gcs}]})
    mounts = {
        m["name"]: m["mountPath"] for m in pod(desired, "orders-1", "claim")["spec"]["containers"][0]["volumeMounts"]
    }
    assert "archive-store" not in mounts
    assert mounts["archive-key"] == "/etc/matriarch/archive-key"


def test_an_azure_container_reaches_the_archiver_and_the_jobs() -> None:
    location = {"account": "acme", "container": "backups", "endpoint": "https://blob.example/acme"}
    azure = {**location, "prefix": "/a/", "credentials": {"secretName": "azure"}, "ca": {"secretName": "ca"}}
    desired = blueprint({**ARCHIVE, "stores": [{"name": "main", "azure": azure}]})
    settings = agent_config(desired).archive
    assert settings is not None
    assert config_for(fake_instance(Path("/x"), settings), settings).store == StoreSpec(
        azure=AzureStore(**location, prefix="a", credentials="/etc/matriarch/archive-store")
    )
    volumes = {volume["name"]: volume for volume in pod(desired, "orders-1", "claim")["spec"]["volumes"]}
    assert [source["secret"]["items"] for source in volumes["archive-store"]["projected"]["sources"]] == [
        [{"key": "credential", "path": CREDENTIAL_FILE}],
        [{"key": "ca.crt", "path": "ca.crt"}],
    ]
    assert desired.cluster.spec.backup is not None
    place = StoreLocation(store=desired.cluster.spec.backup.stores[0], folder="f", key=None, cluster="orders")
    assert store.spec(place) == StoreSpec(azure=AzureStore(**location, prefix="a/f"))
    assert store.address(place) == "azure://acme/backups/a/f at https://blob.example/acme"

    desired = blueprint({**ARCHIVE, "stores": [{"name": "main", "azure": location}]})
    assert "archive-store" not in {volume["name"] for volume in pod(desired, "orders-1", "claim")["spec"]["volumes"]}


def test_archiver_locks_objects_and_has_no_delete_credentials() -> None:
    locking = {**S3, "objectLock": {"mode": "Compliance", "days": 45}, "deleteCredentials": {"secretName": "s3-delete"}}
    desired = blueprint({**ARCHIVE, "stores": [{"name": "main", "s3": locking}]})
    archive = agent_config(desired).archive
    assert archive is not None
    assert archive.bucket.lock == ObjectLock(mode="COMPLIANCE", days=45)
    assert "s3-delete" not in json.dumps(pod(desired, "orders-1", "claim"))
    place = StoreLocation(store=desired.cluster.spec.backup.stores[0], folder="f", key=None, cluster="orders")  # type: ignore[union-attr]
    for_jobs = store.spec(place).s3
    assert for_jobs is not None
    assert for_jobs.lock == ObjectLock(mode="COMPLIANCE", days=45)
    assert [f.secret for f in store.store_files(place)] == ["s3"]
    assert [f.secret for f in store.store_files(place, deleting=True)] == ["s3-delete"]
    historical = store.spec(replace(place, as_of="2026-03-01T14:05:00Z")).s3
    assert historical is not None
    assert historical.as_of == "2026-03-01T14:05:00Z"


@pytest.mark.parametrize(
    ("window", "lock", "warns"), [(None, 30, False), (None, 29, True), (7, 7, False), (8, 7, True)]
)
def test_lock_shorter_than_recovery_window_is_reported(window: int | None, lock: int, warns: bool) -> None:
    locking = {**S3, "objectLock": {"mode": "Compliance", "days": lock}}
    archive = {"store": "main", "recoveryWindowDays": window}
    advice = desired_cluster(blueprint({"stores": [{"name": "main", "s3": locking}], "walArchive": archive})).advice
    assert any("object lock" in a and "the recovery window" in a for a in advice) == warns


def test_unencrypted_archive_mounts_no_key() -> None:
    desired = blueprint({**ARCHIVE, "encryption": {"disabled": "i-accept-plaintext-backups"}})
    archive = agent_config(desired).archive
    assert archive is not None
    assert archive.keys == ()
    assert "archive-key" not in json.dumps(pod(desired, "orders-1", "claim"))


@pytest.mark.parametrize(
    ("report", "status", "reason"),
    [
        (None, "Unknown", "NotStarted"),
        (Archive(error="No data directory.", reason="NotStarted"), "Unknown", "NotStarted"),
        (Archive(), "True", "Archiving"),
        (Archive(pending=9, oldest_pending=59.0), "True", "Archiving"),
        (Archive(pending=9, oldest_pending=61.0), "False", "ArchiveBehind"),
        (Archive(error="The store is unavailable.", reason="StoreUnavailable"), "False", "StoreUnavailable"),
        (Archive(error="Other content.", reason="SplitBrain", oldest_pending=99.0), "False", "SplitBrain"),
    ],
)
def test_condition_follows_archive_report(report: Archive | None, status: str, reason: str) -> None:
    cluster = new_cluster(3, archives=True)
    cluster.settle()
    facts = cluster.facts()
    instances = tuple(
        replace(i, agent=replace(i.agent, archive=report)) if i.agent is not None else i for i in facts.instances
    )
    found = condition(replace(facts, instances=instances))
    assert found is not None
    assert (found.type, found.status, found.reason) == ("ArchivingWal", status, reason)
    assert condition(replace(facts, desired=replace(facts.desired, archives=False))) is None


@pytest.mark.parametrize("held", [False, True])
@pytest.mark.parametrize(
    ("pending", "lacks_secrets", "error", "reason"),
    [
        ({"archive_mode": ("off", "always")}, True, "KeyMissing", "WaitingForRestart"),
        ({"archive_mode": ("off", "always")}, False, "", "WaitingForRestart"),
        ({}, True, "CredentialsRefused", "WaitingForRestart"),
        ({}, True, "", "Archiving"),
        ({"shared_buffers": ("1", "2")}, False, "KeyMissing", "KeyMissing"),
    ],
)
def test_an_archive_that_needs_a_restart(pending, lacks_secrets, error, reason, held) -> None:
    cluster = new_cluster(3, archives=True)
    cluster.settle()
    facts = cluster.facts()
    archive = Archive(error=error, reason=error)
    instances = tuple(
        replace(
            i,
            pod=replace(i.pod, lacks_archive_secrets=lacks_secrets),
            agent=replace(i.agent, archive=archive, pending=pending),
        )
        for i in facts.instances
    )
    found = condition(replace(facts, instances=instances, restarts_held_until=datetime.now(UTC) if held else None))
    assert found.reason == reason
    assert ("matriarch restart" in found.message) == (held and found.status == "False")


def test_archive_report_is_parsed_from_agent_status() -> None:
    report = {"pending": 3, "oldest_pending": 1.5, "last_name": "n", "last_lsn": "0/1", "last_at": 5.0, "error": "e"}
    assert agent({"archive": report}).archive == Archive(
        pending=3, oldest_pending=1.5, last_segment="n", last_lsn="0/1", last_stored=5.0, error="e", reason=""
    )
    assert agent({}).archive is None


async def until(predicate: Any) -> None:
    async with asyncio.timeout(30):
        while not predicate():  # noqa: ASYNC110 - another process
            await asyncio.sleep(0.02)


async def test_agent_supervises_archiver_process(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The agent starts the archiver, passes on role changes, restarts it, and stops it when archiving is disabled."""
    monkeypatch.setattr(module, "POLL_INTERVAL", 0.05)
    monkeypatch.setenv("PYTHONPATH", "operator")
    archive = agent_config(blueprint(ARCHIVE)).archive
    assert archive is not None
    archiver_config = config_for(fake_instance(tmp_path, archive), archive)
    assert ArchiveConfig.from_json(archiver_config.to_json()) == archiver_config
    assert (archiver_config.store.s3 or pytest.fail("no bucket")).prefix == "a"
    assert archiver_config.own_folder
    assert ENVIRONMENT.startswith("MATRIARCH_")
    instance = fake_instance(tmp_path, archive)
    archiving = ArchiverProcess(instance, str(tmp_path / "s"))
    task = asyncio.create_task(archiving.run())
    try:
        await until(lambda: instance.volume.archive is not None and instance.volume.archive["leads"])
        first = archiving._process
        assert first is not None
        instance.is_holder = False
        await until(lambda: not instance.volume.archive["leads"])
        first.kill()
        await until(lambda: archiving._process is not first and archiving._process is not None)
        instance.volume.archive = None
        await until(lambda: instance.volume.archive is not None)
        second = archiving._process
        assert second is not None
        instance.config.archive = None
        await until(lambda: instance.volume.archive is None and second.returncode is not None)
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError):
            await task
        await archiving.close()


def test_archiver_uses_same_folder_as_backups() -> None:
    """One folder for both: a restore finds the WAL beside the backup that it belongs to."""
    cluster = ClusterIdentity(namespace="prod", name="orders", uid="u")
    for prefix, expected in (("", "prod/orders-74"), ("a", "a/prod/orders-74"), ("/a/b/", "a/b/prod/orders-74")):
        s3 = ArchiveConfig(
            cluster=cluster, store=StoreSpec(s3=S3Store(bucket="b", prefix=prefix)), pgdata="/", own_folder=True
        )
        assert (archive_main._with_folder(s3, 74).s3 or pytest.fail("no bucket")).prefix == expected
        local = replace(s3, store=StoreSpec(local=LocalStore(path="/x", prefix=prefix)))
        assert (archive_main._with_folder(local, 74).local or pytest.fail("no folder")).prefix == expected
        assert archive_main._with_folder(replace(s3, own_folder=False), 74) == s3.store
    assert cluster_folder("prod", "orders", "74") == "prod/orders-74"


def test_server_side_encryption_reaches_the_archiver_and_the_jobs():
    s3 = {**S3, "serverSideEncryption": {"kmsKeyId": "alias/backups"}}
    desired = blueprint({**ARCHIVE, "stores": [{"name": "main", "s3": s3}]})
    place = StoreLocation(store=desired.cluster.spec.backup.stores[0], folder="f", key=None, cluster="orders")
    expected = ServerSideEncryption(algorithm="aws:kms", kms_key_id="alias/backups")
    assert store.spec(place).s3.encryption == expected
    assert agent_config(desired).archive.bucket.encryption == expected
    assert parse_store("s3://bucket/prefix?kms-key-id=alias/backups", None).s3.encryption == expected


@pytest.mark.parametrize("credentials", [None, {"secretName": "azure"}])
def test_instances_get_the_label_of_an_aks_workload_identity(credentials: dict[str, str] | None) -> None:
    azure = {"account": "acme", "container": "backups", "credentials": credentials}
    labels = pod(blueprint({"stores": [{"name": "main", "azure": azure}]}), "orders-1", "u")["metadata"]["labels"]
    assert labels.get("azure.workload.identity/use") == (None if credentials else "true")
