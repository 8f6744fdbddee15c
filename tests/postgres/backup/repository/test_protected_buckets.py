"""Buckets that protect what is in them: object lock, an identity that cannot delete, earlier versions."""

from __future__ import annotations

import time
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Literal

import pytest
from botocore.exceptions import ClientError

from dev.servers.s3 import S3Server
from matriarch.backup.postgresql.load import loader
from matriarch.backup.postgresql.recovery.unpacking import verify as verify_physical
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.progress import ProgressTracker
from matriarch.repository import catalog, expire, ownership
from matriarch.repository.spec import ObjectLock, Retention, S3Store, StoreSpec
from matriarch.repository.stores import s3
from matriarch.repository.stores.base import ObjectExists, Store, try_reading
from matriarch.repository.stores.credentials import in_memory
from matriarch.repository.stores.factory import open_store
from matriarch.repository.stores.s3 import S3
from matriarch.settings.store_url import parse_store
from tests.postgres.backup.bed import KEY, Postgres, make_backup, s3_spec
from tests.postgres.backup.physbed import physical_backup

WRITES = (
    "s3:ListBucket",
    "s3:GetBucketObjectLockConfiguration",
    "s3:GetObject",
    "s3:PutObject",
    "s3:PutObjectRetention",
    "s3:AbortMultipartUpload",
    "s3:ListBucketMultipartUploads",
)


@pytest.fixture
def locked(s3server: S3Server, tmp_path: Path) -> S3Store:
    s3server.make_bucket("locked", object_lock=True)
    spec = s3_spec(s3server, "locked", tmp_path / "credentials", prefix=tmp_path.name)
    return replace(spec, lock=ObjectLock(mode="GOVERNANCE", days=3))


def _retention(server: S3Server, spec: S3Store, key: str) -> tuple[str, timedelta] | None:
    try:
        found = server.client().get_object_retention(Bucket=spec.bucket, Key=f"{spec.prefix}/{key}")["Retention"]
    except ClientError:
        return None
    return found["Mode"], found["RetainUntilDate"] - datetime.now(UTC)


@pytest.mark.parametrize("mode", ["GOVERNANCE", "COMPLIANCE"])
def test_permanent_objects_are_locked_and_markers_are_not(
    s3server: S3Server, locked: S3Store, mode: Literal["GOVERNANCE", "COMPLIANCE"], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(s3, "PART", 5 << 20)
    store = S3(replace(locked, lock=ObjectLock(mode=mode, days=3)))
    store.check()
    store.put("manifests/1.json", b"m", if_absent=True)
    store.put("running/x.json", b"r")
    upload = store.upload("physical/x/0001.pack", estimate=0)
    upload.write(b"p" * (11 << 20))
    upload.finish()
    for key in ("manifests/1.json", "physical/x/0001.pack"):
        found = _retention(s3server, locked, key)
        assert found is not None
        assert found[0] == mode
        assert timedelta(days=2, hours=23) < found[1] <= timedelta(days=3)
    assert _retention(s3server, locked, "running/x.json") is None
    with pytest.raises(ObjectExists):
        store.put("manifests/1.json", b"other", if_absent=True)
    # A deletion only hides the object. Not even the bucket's owner can remove the locked version.
    version = s3server.client().head_object(Bucket="locked", Key=f"{locked.prefix}/manifests/1.json")["VersionId"]
    store.delete("manifests/1.json")
    assert store.get("manifests/1.json") is None
    with pytest.raises(ClientError, match="object lock"):
        s3server.client().delete_object(Bucket="locked", Key=f"{locked.prefix}/manifests/1.json", VersionId=version)


def test_a_bucket_without_lock_is_refused_before_anything_is_written(s3server: S3Server, tmp_path: Path) -> None:
    spec = s3_spec(s3server, "backups", tmp_path / "credentials", prefix=tmp_path.name)
    with pytest.raises(Refused) as error:
        S3(replace(spec, lock=ObjectLock(mode="COMPLIANCE", days=1))).check()
    assert error.value.reason == "BucketNotLocked"
    assert "create a bucket" in str(error.value)
    S3(spec).check()


def test_writer_needs_no_delete_permission(
    s3server: S3Server, locked: S3Store, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(s3, "PART", 5 << 20)
    access, secret = s3server.user("locked", *WRITES)
    folder = tmp_path / "writer"
    folder.mkdir()
    (folder / "access-key").write_text(access)
    (folder / "secret-key").write_text(secret)
    store = S3(replace(locked, credentials=str(folder)))
    store.check()
    store.put("owner.json", b"{}", if_absent=True)
    upload = store.upload("logical/x", estimate=0)
    upload.write(b"p" * (6 << 20))
    upload.finish()
    half = store.upload("logical/y", estimate=0)
    half.write(b"p" * (6 << 20))
    half.abort()
    assert list(store.unfinished()) == []
    assert [e.key for e in store.list("logical")] == ["logical/x"]
    assert store.get("owner.json") == b"{}"
    with pytest.raises(Refused) as error:
        store.delete("owner.json")
    assert error.value.reason == "CredentialsRefused"
    assert store.get("owner.json") == b"{}"


def _store_allowed_to(server: S3Server, spec: S3Store, folder: Path, *actions: str) -> S3:
    access, secret = server.user(spec.bucket, *actions)
    folder.mkdir()
    (folder / "access-key").write_text(access)
    (folder / "secret-key").write_text(secret)
    return S3(replace(spec, credentials=str(folder)))


def test_whole_backups_are_made_and_verified_by_an_identity_that_cannot_delete(
    source: Postgres, s3server: S3Server, locked: S3Store, tmp_path: Path
) -> None:
    writer = _store_allowed_to(s3server, locked, tmp_path / "writer", *WRITES[:6])
    backups = [make_backup(writer, source), physical_backup(writer, source)]
    assert [m.body.sequence for m in backups] == [1, 2]
    loader.check_object(writer, backups[0], ProgressTracker(), StopFlag())
    verify_physical(writer, backups[1], ProgressTracker(), StopFlag())
    data = [e.key for f in ("logical", "physical", "manifests", "keys") for e in writer.list(f)]
    assert len(data) >= 5
    for key in ("owner.json", *data):
        assert _retention(s3server, locked, key) is not None, key
    # The backups' markers remain. The identity that can delete sweeps them with the leftovers of failed backups.
    markers = [e.key for e in writer.list("running")]
    claim_markers = [key for key in markers if key.startswith("running/claim-")]  # swept only once it is stale
    assert (len(markers), len(claim_markers)) == (3, 1)
    deleter = _store_allowed_to(s3server, locked, tmp_path / "deleter", *WRITES, "s3:DeleteObject")
    catalog.sweep(deleter)
    assert [e.key for e in writer.list("running")] == claim_markers
    system = backups[0].body.origin.system_identifier
    retention_result = expire.retain(deleter, (KEY,), Retention(count=1), system)
    assert retention_result.deleted == (backups[0].body.id,)
    assert [m.body.id for m in catalog.read_catalog(writer).manifests] == [backups[1].body.id]


def test_a_backup_into_a_bucket_without_lock_writes_nothing(
    source: Postgres, s3server: S3Server, tmp_path: Path
) -> None:
    spec = s3_spec(s3server, "backups", tmp_path / "credentials", prefix=tmp_path.name)
    store = S3(replace(spec, lock=ObjectLock(mode="COMPLIANCE", days=1)))
    for make in (make_backup, physical_backup):
        with pytest.raises(Refused) as error:
            make(store, source)
        assert error.value.reason == "BucketNotLocked"
    assert list(S3(spec).list("")) == []


@pytest.fixture
def versioned(s3server: S3Server, tmp_path: Path) -> S3Store:
    s3server.make_bucket("versioned", versioning=True)
    return s3_spec(s3server, "versioned", tmp_path / "credentials", prefix=tmp_path.name)


def _next_second(store: Store) -> datetime:
    """Return a store time that separates earlier writes from later ones. Version timestamps have whole seconds."""
    time.sleep(2.2)  # the server's clock may lag by a second, because fasthttp refreshes it once per second
    moment = store.now()
    time.sleep(1.1)
    return moment


def test_an_earlier_state_is_read_as_if_nothing_had_happened_since(versioned: S3Store) -> None:
    store = S3(versioned)
    store.put("manifests/1", b"one")
    store.put("manifests/2", b"two")
    store.put("manifests/gone", b"x")
    store.delete("manifests/gone")
    before = _next_second(store)
    store.put("manifests/1", b"encrypted by a stranger")
    store.delete("manifests/2")
    store.put("manifests/3", b"three")
    store.put("manifests/gone", b"again")
    earlier_view = open_store(StoreSpec(s3=replace(versioned, as_of=before.isoformat())))
    earlier_view.check()
    assert [(e.key, e.size) for e in earlier_view.list("manifests")] == [("manifests/1", 3), ("manifests/2", 3)]
    assert [earlier_view.get(f"manifests/{n}") for n in ("1", "2", "3", "gone")] == [b"one", b"two", None, None]
    assert (earlier_view.size("manifests/2"), earlier_view.size("manifests/3")) == (3, None)
    with earlier_view.read("manifests/2") as pieces:
        assert b"".join(pieces) == b"two"
    with pytest.raises(Corrupt), earlier_view.read("manifests/3") as pieces:
        next(pieces)
    for change in (
        lambda: earlier_view.put("a", b""),
        lambda: earlier_view.delete("manifests/1"),
        lambda: earlier_view.upload("a", estimate=1),
    ):
        with pytest.raises(Refused, match="is a read-only view"):
            change()
    assert [e.key for e in store.list("manifests")] == ["manifests/1", "manifests/3", "manifests/gone"]


def test_as_of_needs_a_versioned_bucket_and_a_valid_time(versioned: S3Store, s3server: S3Server) -> None:
    with pytest.raises(Refused) as error:
        open_store(StoreSpec(s3=replace(versioned, bucket="backups", as_of="2026-03-01T14:05:00Z"))).check()
    assert error.value.reason == "NotVersioned"
    for text in ("yesterday", "2026-03-01T14:05:00"):
        with pytest.raises(Refused):
            open_store(StoreSpec(s3=replace(versioned, as_of=text)))


def test_an_emptied_bucket_can_be_claimed_again(versioned: S3Store) -> None:
    store = open_store(StoreSpec(s3=versioned))
    for _ in range(2):
        ownership.claim(store, None, "7", "2026-03-01T00:00:00Z")
        assert ownership.read_owner(store).system_identifier == "7"
        store.delete(ownership.OWNER)


def test_a_denied_read_names_the_key_and_advises_no_deletion(s3server: S3Server, versioned: S3Store) -> None:
    open_store(StoreSpec(s3=versioned)).put("large", b"content")
    try_reading(open_store(StoreSpec(s3=versioned)), "large")
    access, secret = s3server.user(versioned.bucket, "s3:ListBucket", "s3:PutObject")
    credentials = in_memory({"access-key": access, "secret-key": secret})
    with pytest.raises(Refused) as denial:
        try_reading(open_store(StoreSpec(s3=replace(versioned, credentials=credentials))), "large")
    message = str(denial.value)
    assert all(word in message for word in ("s3:GetObject", access[-4:]))
    assert not any(word in message.lower() for word in ("delete", access, secret.lower()))


def test_store_url_accepts_an_as_of_parameter() -> None:
    found = parse_store("s3://b/p/q?as-of=2026-03-01T14:05:00+01:00", None).s3
    assert found is not None
    assert (found.bucket, found.prefix, found.as_of) == ("b", "p/q", "2026-03-01T14:05:00+01:00")
    assert parse_store("s3://b", None).s3 == replace(found, prefix="", as_of=None)
    with pytest.raises(Refused):
        parse_store("s3://b?versions=all", None)
