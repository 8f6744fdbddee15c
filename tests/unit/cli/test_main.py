"""The command line: usage errors, status rendering, and listing of local stores."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from matriarch.api.model import refusals
from matriarch.api.restore import RecoveryTarget
from matriarch.cli import terminal
from matriarch.cli.kubernetes import cluster as commands
from matriarch.cli.kubernetes.backups import progress_line, recovery_target, render_backups, wait_for
from matriarch.cli.kubernetes.cluster import render_status
from matriarch.cli.options import parse_rate
from matriarch.cli.terminal import Exit
from matriarch.common import console
from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.common.reasons import Reason
from matriarch.common.units import quantity
from matriarch.decide.restore.pitr import Target
from matriarch.repository.spec import GcsStore
from matriarch.settings.store_url import parse_store
from tests.unit.cli.support import matriarch

NOW = datetime(2026, 11, 23, 9, 0, tzinfo=UTC)


@pytest.mark.parametrize(
    ("arguments", "code", "message"),
    [
        pytest.param(("backup",), Exit.USAGE, "Specify what to back up", id="nothing to back up"),
        pytest.param(("backup", "--url", "postgresql://x"), Exit.USAGE, "--url and --store", id="no store"),
        pytest.param(("backups",), Exit.USAGE, "either NAME", id="nothing to list"),
        pytest.param(("backups", "a", "--store", "b"), Exit.USAGE, "either NAME", id="both"),
        pytest.param(("restore", "--store", "b"), Exit.USAGE, "--to", id="no target"),
        pytest.param(("restore", "a"), Exit.USAGE, "--backup", id="no source"),
        pytest.param(("backup", "a", "--max-rate", "20"), Exit.USAGE, "at least 1Mi", id="bytes, not MiB"),
        pytest.param(("backup", "a", "--max-rate", "1023Ki"), Exit.USAGE, "at least 1Mi", id="too slow"),
        pytest.param(("restore", "a", "--max-rate", "20MB"), Exit.USAGE, "not 20MB", id="no quantity"),
        pytest.param(
            ("restore", "a", "--backup", "b", "--as", "c", "--target-xid", "7", "--target-name", "x"),
            Exit.USAGE,
            "only one target",
            id="two targets",
        ),
        pytest.param(
            ("restore", "a", "--backup", "b", "--as", "c", "--skip-safety-backup"),
            Exit.USAGE,
            "--in-place",
            id="skip safety backup for new cluster",
        ),
        pytest.param(
            ("restore", "a", "--backup", "b", "--as", "c", "--application", "app=a"), Exit.USAGE, "--in-place", id="new"
        ),
        pytest.param(
            ("restore", "a", "--backup", "b", "--in-place", "--application", "app"), Exit.USAGE, "labels", id="no label"
        ),
        pytest.param(("backups", "--store", "s3://"), Exit.USAGE, "no bucket name", id="no bucket"),
        pytest.param(("backups", "--store", "ftp://x/y"), Exit.USAGE, "not a valid store", id="unknown scheme"),
        pytest.param(("backups", "--store", "gs:///x"), Exit.USAGE, "no bucket name", id="no bucket at Google"),
        pytest.param(
            ("backups", "--store", "gs://b/p?as-of=2026-03-01T14:05:00Z"),
            Exit.USAGE,
            "only for S3",
            id="as-of outside S3",
        ),
        pytest.param(
            ("backups", "--store", "gs://b?x=1"), Exit.USAGE, "unsupported query", id="unknown query parameter"
        ),
        pytest.param(("backups", "--store", "/no/such/folder"), Exit.NOT_FOUND, "does not exist", id="no folder"),
        pytest.param(("backups", "--store", ".", "-o", "yaml"), Exit.USAGE, "text or json", id="output"),
        pytest.param(
            ("verify", "--store", ".", "--recovery", "--backup", "x"), Exit.USAGE, "Omit --backup", id="one or all"
        ),
        pytest.param(
            ("verify", "--store", ".", "--all", "--backup", "x"), Exit.USAGE, "Omit --backup", id="all or one"
        ),
        pytest.param(
            ("verify", "--store", ".", "--recovery", "--max-rate", "9Mi"),
            Exit.USAGE,
            "no backup data",
            id="rate limit with recovery check",
        ),
        pytest.param(("expire", "--store", "/no/such/folder"), Exit.NOT_FOUND, "does not exist", id="no archive"),
        pytest.param(
            ("keys", "rotate", "--store", ".", "--new-key", "/no/such/key"), Exit.USAGE, "Cannot read", id="no key"
        ),
        pytest.param(
            ("keys", "make", "--private", "/no/such/a", "--public", "/no/such/b"),
            Exit.USAGE,
            "/no/such/a",
            id="missing key directory",
        ),
        pytest.param(
            ("keys", "make", "--private", "a", "--public", "README.md"), Exit.USAGE, "overwritten", id="key file exists"
        ),
        pytest.param(
            ("wal", "--store", "foo://x", "--directory", "."), Exit.USAGE, "not a valid store", id="wal: invalid store"
        ),
        pytest.param(
            ("wal", "--store", ".", "--directory", "/no/such"),
            Exit.USAGE,
            "not a data directory",
            id="wal: invalid directory",
        ),
        pytest.param(("list",), Exit.DEGRADED, "no file /nonexistent", id="no Kubernetes"),
        pytest.param(("nonsense",), Exit.USAGE, "No such command", id="no command"),
        pytest.param(("backups", "--store", ""), Exit.USAGE, "unset shell variable", id="an unset variable"),
        pytest.param(("status", ""), Exit.USAGE, "unset shell variable", id="no name"),
        pytest.param(("backups", "--store", "s3://[bad"), Exit.USAGE, "not a valid store", id="no address"),
        pytest.param(("backup", "--url", "mysql://x", "--store", "."), Exit.USAGE, "postgresql://", id="no url"),
    ],
)
def test_wrong_usage(arguments: tuple[str, ...], code: Exit, message: str) -> None:
    result = matriarch(*arguments)
    assert (result.returncode, result.stdout) == (code, "")
    assert message in result.stderr
    assert "Traceback" not in result.stderr


@pytest.mark.parametrize("text", ["1Mi", "20Mi", "2000k", "3M", "1G", "2Gi", "1.5Gi", "1e10", "1048576"])
def test_rate_limit_is_parsed_as_kubernetes_quantity(text: str) -> None:
    assert parse_rate(text) == quantity(text)


def test_empty_store_and_invalid_key(tmp_path: Path) -> None:
    result = matriarch("backups", "--store", str(tmp_path), "-o", "json")
    assert (result.returncode, json.loads(result.stdout)) == (0, {"backups": [], "damaged": []})
    assert list(tmp_path.iterdir()) == []  # listing creates no files
    result = matriarch("backups", "--store", str(tmp_path), BACKUP_ENCRYPTION_KEY="x25519-private:hunter2")
    assert result.returncode == Exit.USAGE
    assert "hunter2" not in result.stderr
    result = matriarch("verify", "--store", str(tmp_path))
    assert (result.returncode, "no complete backup" in result.stderr) == (Exit.NOT_FOUND, True)
    result = matriarch("verify", "--store", str(tmp_path), "--key-file", str(tmp_path / "none"))
    assert result.returncode == Exit.USAGE


def test_failed_key_generation_leaves_no_files(tmp_path: Path) -> None:
    result = matriarch("keys", "make", "--private", f"{tmp_path}/a", "--public", f"{tmp_path}/none/b")
    assert (result.returncode, list(tmp_path.iterdir())) == (Exit.USAGE, [])


def test_wal_command_without_credentials_does_not_suggest_starting_postgresql(tmp_path: Path) -> None:
    (tmp_path / "global").mkdir()
    (tmp_path / "global/pg_control").write_bytes(b"\1" * 512)
    no_credentials = {"HOME": str(tmp_path), "AWS_EC2_METADATA_DISABLED": "true"}
    result = matriarch("wal", "--store", "s3://bucket/prefix", "--directory", str(tmp_path), **no_credentials)
    assert result.returncode == Exit.DEGRADED
    assert "no credentials" in result.stderr
    assert "start PostgreSQL" not in result.stderr


def test_a_damaged_manifest_is_shown(tmp_path: Path) -> None:
    (tmp_path / "manifests").mkdir()
    (tmp_path / "manifests" / "0000000001-abcdefghij.json").write_text("{}")
    result = matriarch("backups", "--store", str(tmp_path))
    assert result.returncode == Exit.DEGRADED
    assert "0000000001-abcdefghij.json is damaged" in result.stderr


def test_the_parent_of_several_clusters_is_recognised(tmp_path: Path) -> None:
    for name in ("prod/orders-1", "prod/users-2"):
        (tmp_path / name).mkdir(parents=True)
        (tmp_path / name / "owner.json").write_text("{}")
    result = matriarch("backups", "--store", str(tmp_path))
    assert result.returncode == Exit.NOT_FOUND
    assert result.stdout.split() == [f"{tmp_path}/prod/orders-1", f"{tmp_path}/prod/users-2"]


@pytest.mark.parametrize(
    ("error", "code"),
    [
        (Unavailable("x", reason=Reason.STORE_UNAVAILABLE), 4),
        (Refused("x", reason=Reason.BACKUP_NOT_FOUND), 3),
        (Refused("x", reason=Reason.KEY_MISSING), 2),
        (Refused("x", reason=Reason.TARGET_NOT_EMPTY), 1),
        (Corrupt("x", reason=Reason.OBJECT_CORRUPT), 1),
    ],
)
def test_exit_codes(error: Any, code: int) -> None:
    assert terminal.exit_for(error) == code


@pytest.mark.parametrize(
    ("age", "text"),
    [
        (timedelta(seconds=5), "5s ago"),
        (timedelta(minutes=5), "5m ago"),
        (timedelta(hours=30), "30h ago"),
        (timedelta(days=40), "40d ago"),
        (timedelta(seconds=-5), "0s ago"),
    ],
)
def test_ago(age: timedelta, text: str) -> None:
    assert console.ago((NOW - age).isoformat(), NOW) == text
    assert console.ago("-", NOW) == "-"


def test_tables_replace_control_characters() -> None:
    assert terminal.table(("A", "B"), [("x", "\x1b[31mred\n"), ("longer", "y")]) == (
        "A       B\nx       ?[31mred?\nlonger  y"
    )


@pytest.mark.parametrize(
    ("text", "bucket", "prefix"),
    [("s3://b/p/q/", "b", "p/q"), ("s3://b", "b", ""), ("s3://b/a%20b", "b", "a b")],
)
def test_stores(text: str, bucket: str, prefix: str) -> None:
    found = parse_store(text, "http://x").s3
    assert found is not None
    assert (found.bucket, found.prefix, found.endpoint, found.credentials) == (bucket, prefix, "http://x", "")


@pytest.mark.parametrize(
    ("text", "bucket", "prefix"),
    [("gs://b/p/q/", "b", "p/q"), ("gs://b_c.example", "b_c.example", ""), ("gs://b/a%20b", "b", "a b")],
)
def test_stores_at_google(text: str, bucket: str, prefix: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("STORAGE_EMULATOR_HOST", raising=False)
    monkeypatch.setenv("GOOGLE_CLOUD_PROJECT", "acme")
    found = parse_store(text, None).gcs
    assert found == GcsStore(bucket=bucket, prefix=prefix, project="acme", credentials="")
    monkeypatch.setenv("STORAGE_EMULATOR_HOST", "http://localhost:4443")
    assert (parse_store(text, None).gcs or found).endpoint == "http://localhost:4443"
    assert (parse_store(text, "https://x").gcs or found).endpoint == "https://x"


def test_folders(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for text, path in (("x/y", f"{tmp_path}/x/y"), (f"file://{tmp_path}/z", f"{tmp_path}/z")):
        found = parse_store(text, None).local
        assert found is not None
        assert found.path == path


def cluster(*conditions: dict[str, str], **status: Any) -> dict[str, Any]:
    return {
        "metadata": {"name": "orders", "namespace": "prod", "generation": 12},
        "spec": {"version": "17", "instances": 3},
        "status": {"observedGeneration": 12, "conditions": list(conditions), **status},
    }


def test_the_status_of_a_healthy_cluster() -> None:
    obj = cluster(
        {"type": "Ready", "status": "True", "reason": "Healthy"},
        {"type": "BackupHealthy", "status": "True", "reason": "BackedUp"},
        postgresVersion="17.6",
        primary="orders-1",
        readyInstances=2,
        instanceStatuses=[
            {"name": "orders-1", "role": "primary", "ready": True, "state": "running", "node": "a", "timeline": 4},
            {
                "name": "orders-2",
                "role": "replica",
                "ready": True,
                "state": "running",
                "node": "b",
                "lagBytes": 16384,
                "lagSeconds": 0.12,
                "upstream": "orders-1",
            },
            {
                "name": "orders-3",
                "role": "replica",
                "ready": True,
                "state": "running",
                "node": "c",
                "lagBytes": 0,
                "upstream": "orders-2",
            },
        ],
        backup={"lastSuccessAt": "2026-11-23T02:00:00Z", "coveredUntil": "2026-11-23T01:58:00Z"},
    )
    loss, *lines = render_status(obj, NOW).splitlines()
    assert "2026-11-23T01:58:00Z" in loss
    assert lines == [
        "",
        "orders (prod)   PostgreSQL 17.6   READY   2/3   gen 12 seen",
        "primary     orders-1   a   ready   running   timeline 4",
        "replica     orders-2   b   ready   running   lag 16.0 KiB / 0.1 s",
        "replica     orders-3   c   ready   running   lag 0 B   from orders-2",
        "backup      ok   last 7h ago",
    ]


def test_status_of_stalled_cluster() -> None:
    obj = cluster(
        {"type": "Ready", "status": "False", "reason": "NoQuorum", "message": "Two of three are gone.\x1b[2J"},
        {"type": "Stalled", "status": "True", "reason": "NoQuorum", "message": "Two of three are gone.\x1b[2J"},
        {"type": "BackupHealthy", "status": "False", "reason": "Overdue", "message": "Nothing since Friday."},
    )
    obj["status"]["observedGeneration"] = 11
    text = render_status(obj, NOW)
    assert "STALLED (NoQuorum)" in text
    assert "gen 12, seen 11" in text
    assert text.count("Two of three are gone.?[2J") == 1
    assert "critical    BackupHealthy: Nothing since Friday." in text
    assert "backup      NOT OK   none yet" in text


def test_only_unhealthy_conditions_are_shown_and_critical_ones_come_first() -> None:
    obj = cluster(
        {"type": "Ready", "status": "True", "reason": "AllInstancesReady"},
        {"type": "Available", "status": "True", "reason": "PrimaryServes"},
        {"type": "SyncDegraded", "status": "False", "reason": "Synchronous", "message": "Commits wait."},
        {"type": "PossibleLoss", "status": "True", "reason": "ForcedTakeover", "message": "Some are missing."},
        {"type": "InstanceWarnings", "status": "True", "reason": "SeeMessage", "message": "Look at it."},
        {"type": "ArchivingWal", "status": "False", "reason": "ArchiveBehind", "message": "Too slow."},
    )
    assert [line for line in render_status(obj, NOW).splitlines() if line.startswith(("critical", "warning"))] == [
        "critical    ArchivingWal: Too slow.",
        "warning     PossibleLoss: Some are missing.",
        "warning     InstanceWarnings: Look at it.",
    ]


def test_backup_list_shows_warnings_of_newest_complete_backup() -> None:
    def backup(name: str, phase: str, *warnings: str) -> dict[str, Any]:
        conditions = [{"type": phase, "status": "True"}]
        return {
            "metadata": {"name": name},
            "status": {"phase": phase, "conditions": conditions, "warnings": list(warnings)},
        }

    found = [backup("c", "Failed"), backup("b", "Complete", "Tables are not in it."), backup("a", "Complete", "Old.")]
    assert render_backups(found).splitlines()[-2:] == [
        "a     Complete  -         -       -",
        "warning: b: Tables are not in it.",
    ]


def test_cluster_without_status_is_shown_as_unknown() -> None:
    obj = cluster()
    del obj["status"]
    assert "NOT READY (Unknown)" in render_status(obj, NOW)


def test_only_the_invoked_command_is_imported() -> None:
    code = "import sys; from matriarch.cli.main import build_app; build_app('status'); print(*sys.modules)"
    output = subprocess.check_output([sys.executable, "-c", code], env={**os.environ, "PYTHONPATH": "operator"})
    modules = output.decode().split()
    assert "matriarch.cli.commands.cluster" in modules
    assert "matriarch.cli.commands.backups" not in modules
    assert "matriarch.cli.commands.migrate" not in modules


def test_help_starts_without_the_engine() -> None:
    """Completion and --help answer at once: nothing heavy is imported for them."""
    code = "import sys; from matriarch.cli.main import build_app; build_app(); "
    code += "print([m for m in ('boto3', 'asyncpg', 'cryptography', 'aiohttp', 'isal') if m in sys.modules])"
    result = subprocess.run(
        [sys.executable, "-c", code],
        env={**os.environ, "PYTHONPATH": "operator"},
        capture_output=True,
        text=True,
        check=True,
    )
    assert result.stdout.strip() == "[]"


@pytest.mark.parametrize(
    "target",
    [
        Target("latest"),
        Target("immediate"),
        Target("time", "2026-03-01T14:05:00Z"),
        Target("lsn", "0/3000148"),
        Target("xid", "800"),
        Target("name", "before"),
    ],
)
def test_recovery_target_is_valid_for_the_api(target: Target) -> None:
    parsed = recovery_target(target)
    assert list(parsed) == ["to" if target.kind in ("latest", "immediate") else target.kind]
    assert refusals(RecoveryTarget.model_validate(parsed)) == []


async def test_wait_survives_api_server_outage(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr(commands, "POLL_SECONDS", 0.01)
    restore: dict[str, Any] = {"kind": "Restore", "metadata": {"name": "undo", "namespace": "prod"}}
    completed = {**restore, "status": {"conditions": [{"type": "Complete", "status": "True"}]}}
    answers: list[Any] = [restore, *[Unavailable("Connection refused")] * 3, restore, completed]

    class Kube:
        async def get(self, *_: object) -> Any:
            answer = answers.pop(0)
            if isinstance(answer, Exception):
                raise answer
            return answer

    assert await wait_for(Kube(), restore, 20) is completed  # type: ignore[arg-type]
    assert capsys.readouterr().err.count("Connection refused") == 1, "reported once"


@pytest.mark.parametrize(
    ("more", "line"),
    [
        ({}, "Dumping 5 %: 1 GiB"),  # older Jobs report no estimate
        ({"estimatedCompletion": "2026-03-01T14:05:30Z"}, "Dumping 5 %: 1 GiB (until about 2026-03-01 14:05 UTC)"),
    ],
)
def test_progress_shows_estimated_completion(more: dict[str, str], line: str) -> None:
    progress = {"step": "Dumping", "percent": 5, "message": "1 GiB", **more}
    assert progress_line({"status": {"progress": progress}}) == line


@pytest.mark.parametrize(
    ("progress", "line"),
    [
        ({}, "Waiting."),
        ({"step": "Done"}, "Waiting."),
        ({"step": "Replaying", "percent": 0}, "Replaying 0 %: Waiting."),
    ],
)
def test_progress_keeps_the_step_and_the_condition_apart(progress: dict[str, Any], line: str) -> None:
    conditions = [{"type": "Ready", "message": "Waiting."}]
    assert progress_line({"status": {"progress": progress, "conditions": conditions}}) == line


async def test_wait_times_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(commands, "POLL_SECONDS", 0.01)

    class Kube:
        async def get(self, *_: object) -> Any:
            raise Unavailable("Connection refused")

    restore = {"kind": "Restore", "metadata": {"name": "undo", "namespace": "prod"}}
    with pytest.raises(Unavailable, match="continues in Kubernetes"):
        await wait_for(Kube(), restore, 0.1)  # type: ignore[arg-type]


def test_a_physical_restore_starts_without_the_logical_engine() -> None:
    code = "import sys, matriarch.cli.standalone.backups.physical; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", code], env={**os.environ, "PYTHONPATH": "operator"})
    assert b"matriarch.backup.postgresql.load.loader" not in modules.split()
