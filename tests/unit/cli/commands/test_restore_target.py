"""`matriarch restore NAME --backup latest` with a recovery target creates a Restore that can reach the target."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from typer.testing import CliRunner, Result

from matriarch.api.restore import RestoreSpec
from matriarch.cli.main import build_app
from matriarch.cli.terminal import Exit
from matriarch.kube.client import Kube


def backup(name: str, hour: int, method: str = "physical", cluster: str = "shop", **status: Any) -> dict[str, Any]:
    time = f"2026-03-01T{hour:02}:00:00"
    return {
        "metadata": {"name": name},
        "spec": {"cluster": cluster, "method": method},
        "status": {
            "phase": "Complete",
            "backupName": f"backup-{time}.000Z-abcdefghij" + (".sql" if method == "logical" else ""),
            "finishedAt": f"{time}Z",
            "lsn": f"0/{hour}000000",
            "store": {"name": "s3"},
            "systemIdentifier": "7",
            **status,
        },
    }


BACKUPS = [
    backup("first", 1),
    backup("second", 2),
    backup("suspect", 3, physical={"pages": "suspect"}),
    backup("failed", 4, phase="Failed"),
    backup("without-wal", 5, store={"name": "local"}),
    backup("other-cluster", 6, cluster="blog"),
    backup("third", 10),
    backup("dump", 11, "logical"),
]


class FakeKube:
    namespace = "prod"

    def __init__(self, backups: list[dict[str, Any]]) -> None:
        self.backups = backups
        self.created: list[RestoreSpec] = []

    async def get(self, kind: str, _namespace: str, name: str) -> Any:
        if (kind, name) == ("DatabaseCluster", "shop"):
            return {"spec": {}, "status": {"systemIdentifier": "7", "walArchive": {"store": "s3"}}}
        return next((b for b in self.backups if kind == "Backup" and b["metadata"]["name"] == name), None)

    async def list(self, *_: Any, keep: Any, **__: Any) -> Any:
        return [backup for backup in self.backups if keep(backup)]

    async def create(self, obj: Any) -> Any:
        self.created.append(RestoreSpec.model_validate(obj["spec"]))
        return obj

    async def close(self) -> None:
        pass


Restore = Callable[..., tuple[Result, list[RestoreSpec]]]


@pytest.fixture
def restore(monkeypatch: pytest.MonkeyPatch) -> Restore:
    def run(backups: list[dict[str, Any]], *options: str) -> tuple[Result, list[RestoreSpec]]:
        kube = FakeKube(backups)
        monkeypatch.setattr(Kube, "connect", lambda **_: kube)
        arguments = ["restore", "shop", "--backup", "latest", "--as", "copy", "--no-wait", *options]
        return CliRunner().invoke(build_app(), arguments), kube.created

    return run


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ((), "dump"),
        (("--wal-archive",), "third"),
        (("--target", "immediate"), "third"),
        (("--wal-archive", "--target-time", "2026-03-01T09:00:00Z"), "second"),
        (("--target-time", "2026-03-01T12:00:00Z"), "third"),
        (("--target-time", "2026-03-01T10:00:00.5Z"), "second"),  # `finishedAt` has whole seconds only.
        (("--target-time", "Sun Mar  1 09:00:00 UTC 2026"), "second"),
        (("--target-time", "5 minutes ago"), "third"),
        (("--target-lsn", "0/9000000"), "second"),
        (("--target-name", "before-deploy"), "first"),
    ],
)
def test_latest_can_reach_the_target(restore: Restore, options: tuple[str, ...], expected: str) -> None:
    result, created = restore(BACKUPS, *options)
    assert [spec.source.backup.name for spec in created] == [expected], result.output


@pytest.mark.parametrize(
    ("typed", "expected"),
    [
        ("2026-03-01 12:00:00+00", "2026-03-01T12:00:00Z"),
        (" 2026-03-01 17:30:00.25+05:30 ", "2026-03-01T17:30:00.250000+05:30"),
        ("2026-03-01 12:00:00.123 UTC", "2026-03-01T12:00:00.123000Z"),
        ("'2026-03-01 13:00 +0100'", "2026-03-01T13:00:00+01:00"),
    ],
)
def test_times_as_people_copy_them(restore: Restore, typed: str, expected: str) -> None:
    result, created = restore(BACKUPS, "--wal-archive", "--target-time", typed)
    assert [spec.recovery_target.time for spec in created] == [expected], result.output


@pytest.mark.parametrize("typed", ["2026-03-01 12:00:00", "2026-03-01 12:00:00 IST", "yesterday"])
def test_a_time_without_a_definite_zone_is_refused(restore: Restore, typed: str) -> None:
    result, created = restore(BACKUPS, "--target-time", typed)
    assert (result.exit_code, created) == (Exit.USAGE, [])


@pytest.mark.parametrize(
    "arguments",
    [
        ("backup", "URL"),
        ("backups", "URL"),
        ("restore", "URL", "--backup", "latest", "--in-place"),
        ("backups", "--store", "URL"),
    ],
)
@pytest.mark.parametrize(
    "url", ["postgresql://u:s3cret@db/app", "postgresql://u:[s3cret@db", '"postgres://u:s3cret@db"']
)
def test_a_url_in_the_wrong_place_is_not_printed(
    arguments: tuple[str, ...], url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Kube, "connect", lambda **_: FakeKube([]))
    result = CliRunner().invoke(build_app(), [url if word == "URL" else word for word in arguments])
    assert result.exit_code == Exit.USAGE
    assert "s3cret" not in result.output
