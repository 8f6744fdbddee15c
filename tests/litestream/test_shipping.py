"""The sidecar and point-in-time restore, with the real Litestream and a real S3 server."""

from __future__ import annotations

import json
import os
import subprocess
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from dev.servers.s3 import S3Server
from matriarch.backup.sqlite.litestream import config, sidecar
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.reasons import Reason
from matriarch.jobs.shipping_spec import ShippingSpec
from matriarch.repository.stores.factory import open_store
from tests.litestream.shipping import Shipping, execute, read_notes, wait_until


def override_config(monkeypatch: pytest.MonkeyPatch, settings: dict[str, Any]) -> None:
    original = config.shipping_config
    monkeypatch.setattr(config, "shipping_config", lambda *arguments: {**original(*arguments), **settings})


def shipped_keys(shipping: Shipping) -> list[str]:
    return [entry.key for entry in open_store(shipping.store).list("")]


def refusal(shipping: Shipping, target: datetime | None) -> str:
    with pytest.raises(Refused) as caught:
        shipping.restore(target)
    return caught.value.reason


@pytest.mark.parametrize("store", ["to_s3", "to_gcs", "to_directory"])
def test_each_point_in_time_is_restored_and_times_outside_are_refused(
    store: str, request: pytest.FixtureRequest
) -> None:
    shipping: Shipping = request.getfixturevalue(store)
    before = datetime.now(UTC)
    assert refusal(shipping, None) == Reason.BACKUP_NOT_FOUND
    with shipping.running():
        first = shipping.add("first")
        second = shipping.add("second")
        execute(shipping.database, "DELETE FROM note")
        idle = shipping.wait_shipped()

        assert read_notes(shipping.restore(first)) == ["first"]
        assert read_notes(shipping.restore(second)) == ["first", "second"]
        assert read_notes(shipping.restore(idle)) == read_notes(shipping.restore()) == []
        assert first - timedelta(seconds=1) <= shipping.shipped.find_point(second).time <= second
        assert refusal(shipping, before) == Reason.TARGET_TOO_EARLY
        assert refusal(shipping, idle + timedelta(hours=1)) == Reason.TARGET_TOO_LATE
    assert all(key.startswith("litestream/") for key in shipped_keys(shipping))


def test_a_missing_file_is_refused_instead_of_restoring_an_earlier_state(to_directory: Shipping) -> None:
    with to_directory.running():
        kept = to_directory.add("kept")
        wait_until(lambda: any("/9/" in key for key in shipped_keys(to_directory)))
        to_directory.add("spacer")
        last_kept = to_directory.shipped.find_point(None).transaction
        to_directory.add("lost")
        after = to_directory.add("after")
    for file in (to_directory.folder / "store").rglob("*.ltx"):
        first, last = (int(number, 16) for number in file.stem.split("-"))
        if first <= last_kept + 1 <= last:
            file.unlink()

    assert refusal(to_directory, after) == refusal(to_directory, None) == Reason.WAL_MISSING
    assert read_notes(to_directory.restore(kept)) == ["kept"]


def test_a_damaged_file_fails_the_restore(to_directory: Shipping) -> None:
    with to_directory.running():
        to_directory.add(os.urandom(20_000).hex())
    for file in (to_directory.folder / "store").rglob("*.ltx"):
        content = bytearray(file.read_bytes())
        times = file.stat()
        content[len(content) // 2] ^= 1
        file.write_bytes(content)
        os.utime(file, ns=(times.st_atime_ns, times.st_mtime_ns))

    with pytest.raises(Corrupt):
        to_directory.restore()
    assert not list(to_directory.folder.glob("*/restored.db*"))


def test_litestream_cannot_encrypt(to_directory: Shipping) -> None:
    """When this fails, a new Litestream can encrypt, and shipping need no longer be opt-in."""
    spec = ShippingSpec(database=str(to_directory.database), store=to_directory.store)
    settings = config.shipping_config(spec, Path("unused"))
    settings["dbs"][0]["replica"]["age"] = {"recipients": ["age1example"]}
    file = to_directory.folder / "age.yml"
    file.write_text(json.dumps(settings))

    result = subprocess.run(
        [to_directory.program, "replicate", "-once", "-config", file], capture_output=True, timeout=60, check=False
    )
    assert result.returncode != 0
    assert b"encryption is not currently supported" in result.stderr + result.stdout

    with to_directory.running():
        to_directory.add("Zq7-plainly-readable")
    assert any(b"Zq7-plainly-readable" in f.read_bytes() for f in (to_directory.folder / "store").rglob("*.ltx"))


def test_the_last_commits_are_shipped_at_shutdown(to_s3: Shipping) -> None:
    with to_s3.running(sync_interval_milliseconds=3_600_000):
        wait_until(lambda: to_s3.state.shipped_until)
        execute(to_s3.database, "INSERT INTO note VALUES ('last')")
    assert read_notes(to_s3.restore()) == ["last"]


def test_a_wrong_key_is_reported_and_a_corrected_one_is_used(
    to_s3: Shipping, s3_server: S3Server, capfd: pytest.CaptureFixture[str]
) -> None:
    key = to_s3.folder / "secret" / "secret-key"
    key.write_text("a-wrong-secret")
    with to_s3.running():
        wait_until(lambda: "SignatureDoesNotMatch" in (to_s3.state.error or ""))
        assert to_s3.state.shipped_until is None

        key.write_text(s3_server.secret_key)
        to_s3.add("shipped")
        assert to_s3.state.error is None
        written = "".join(file.read_text() for file in to_s3.run_folder.iterdir() if file.is_file())

    assert read_notes(to_s3.restore()) == ["shipped"]
    visible = written + "".join(capfd.readouterr())
    assert s3_server.secret_key not in visible
    assert "a-wrong-secret" not in visible


def test_an_outage_holds_the_status_back_and_loses_nothing(to_s3: Shipping, s3_server: S3Server) -> None:
    with to_s3.running():
        to_s3.add("before")
        s3_server.stop()
        try:
            execute(to_s3.database, "INSERT INTO note VALUES ('during')")
            committed = datetime.now(UTC)
            time.sleep(3)
            assert to_s3.shipped_until < committed
        finally:
            s3_server.start()
        assert read_notes(to_s3.restore(to_s3.wait_shipped())) == ["before", "during"]


def test_a_killed_litestream_is_restarted(to_directory: Shipping) -> None:
    with to_directory.running():
        to_directory.add("before")
        info = [to_directory.program, "info", "-json", "-socket", to_directory.run_folder / "control.sock"]
        os.kill(json.loads(subprocess.check_output(info, timeout=30))["pid"], 9)
        to_directory.add("after")
    assert read_notes(to_directory.restore()) == ["before", "after"]


def test_retention_keeps_the_state_before_a_write_that_ends_a_long_idle_time(
    to_directory: Shipping, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sidecar, "HEARTBEAT_SECONDS", 0.5)
    fast = {"levels": [{"interval": "1s"}], "l0-retention": "1s", "l0-retention-check-interval": "1s"}
    override_config(monkeypatch, {"snapshot": {"interval": "2s", "retention": "8s"}, **fast})
    with to_directory.running():
        expired = to_directory.add("old")
        time.sleep(2)
        to_directory.add("precious")
        time.sleep(12)
        target = datetime.now(UTC)
        execute(to_directory.database, "DELETE FROM note")
        time.sleep(2.5)  # the next snapshot, and retention after it

    assert read_notes(to_directory.restore(target)) == ["old", "precious"]
    assert refusal(to_directory, expired) == Reason.TARGET_TOO_EARLY
