"""Test the duties of a single primary's agent: takeover, passwords, privileges and database warnings."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path

import pytest

from matriarch.agent.election.takeover import take_over
from matriarch.agent.primary import leadership, passwords
from matriarch.common.errors import Refused
from matriarch.decide.ha import takeover
from matriarch.decide.ha.member import Member as Named
from matriarch.postgres.scram import matches
from tests.postgres.pgbox import Box, eventually
from tests.postgres.pgsites import two_sites

pytestmark = pytest.mark.timeout(240)


async def test_volume_under_new_claim_becomes_primary_only_after_manual_takeover(
    box: Box, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No other instance has the data, so only an explicit request may change the primary."""
    async with two_sites(box, monkeypatch) as (home, _):
        await home.start()
        await home.wait_primary()
        await home.member.sql("INSERT INTO t VALUES (1)")
        lost = home.api.state
        await home.crash()
        incarnation = home.files.ensure_incarnation("another claim")
        await home.start()
        await eventually(lambda: home.instance.server_role == "standby", "it runs as a standby", within=30)
        with pytest.raises(Refused, match="retry in"):
            await take_over(home.instance, lost.epoch)
        await asyncio.sleep(2)
        assert (home.instance.standby.following, home.instance.report.state) == (None, "waiting"), (
            "the instance must not follow itself"
        )
        assert home.api.state == lost
        monkeypatch.setattr(takeover, "SILENCE_TIMEOUT", takeover.SECOND)
        await take_over(home.instance, lost.epoch)
        await home.wait_primary()
        assert home.api.state.holder == Named(home.member.instance, incarnation.id)
        await home.wait_row_count(1)
        await home.member.sql("INSERT INTO t VALUES (2)")


async def test_changed_passwords_are_applied_to_running_primary(
    box: Box, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    def mount(secret: str, password: str) -> None:
        (tmp_path / secret).mkdir(exist_ok=True)
        (tmp_path / secret / "password").write_text(password)

    async with two_sites(box, monkeypatch) as (home, _):
        mount("app", "one")
        monkeypatch.setattr(passwords, "MOUNTS", tmp_path)
        monkeypatch.setattr(leadership, "read_passwords", passwords.read_passwords)
        monkeypatch.setattr(leadership, "PASSWORDS_INTERVAL", 0.2)
        await home.start()
        await home.wait_primary()

        async def verifier(role: str) -> str | None:
            return await home.member.value(f"SELECT rolpassword FROM pg_authid WHERE rolname = '{role}'")

        async def has_password(role: str, password: str) -> bool:
            return matches(password, await verifier(role))

        await eventually(lambda: has_password("app", "one"), "the first password")
        assert await verifier("postgres") is None
        (tmp_path / "app/password").unlink()  # as while the Secret is being recreated
        await asyncio.sleep(0.5)
        assert await has_password("app", "one")
        mount("app", "two")
        mount("superuser", "three")
        await eventually(lambda: has_password("app", "two"), "the next password")
        assert await verifier("postgres") is None, "superuser access is not enabled"
        assert home.instance.config is not None
        home.instance.config = replace(home.instance.config, superuser_access=True)
        await eventually(lambda: has_password("postgres", "three"), "the superuser's password")


async def test_operator_roles_regain_connect_after_revoke_from_public(
    box: Box, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with two_sites(box, monkeypatch) as (home, _):
        monkeypatch.setattr(leadership, "SYNC_OVERRIDES_INTERVAL", 0.5)
        await home.start()
        await home.wait_primary()
        can_connect = "SELECT has_database_privilege('{}', '{}', 'CONNECT')"
        await eventually(
            lambda: home.member.value("SELECT true FROM pg_roles WHERE rolname = 'matriarch_backup'"), "the role exists"
        )
        for database in ("app", "postgres"):
            await home.member.sql(f"REVOKE CONNECT ON DATABASE {database} FROM PUBLIC")
        for role, database in (
            ("matriarch_backup", "app"),
            ("matriarch_backup", "postgres"),
            ("matriarch_rewind", "postgres"),
            ("matriarch_stream", "postgres"),
        ):
            query = can_connect.format(role, database)
            await eventually(lambda q=query: home.member.value(q), f"{role} can connect to {database}")
        assert not await home.member.value(can_connect.format("matriarch_rewind", "app"))


async def test_databases_that_need_vacuum_or_reindex_are_reported(box: Box, monkeypatch: pytest.MonkeyPatch) -> None:
    async with two_sites(box, monkeypatch) as (home, _):
        monkeypatch.setattr(leadership, "SYNC_OVERRIDES_INTERVAL", 0.5)
        await home.start()
        await home.wait_primary()
        assert home.instance.primary.xid_age_warnings == ()
        await home.member.sql("UPDATE pg_database SET datcollversion = '0' WHERE datname = 'app'")
        await eventually(lambda: home.instance.primary.xid_age_warnings, "a collation warning")
        (warning,) = home.instance.primary.xid_age_warnings
        assert "differs from that of database app" in warning
        for statement in warning.rpartition(": ")[2].split("; "):
            await home.member.sql(statement)
        await eventually(lambda: not home.instance.primary.xid_age_warnings, "the suggested SQL clears the warning")
        await home.member.sql("""
            UPDATE pg_database SET datfrozenxid = ((txid_current() + (1::bigint << 32) - 1100000000))::text::xid
             WHERE datname = 'app'
        """)
        await eventually(lambda: home.instance.primary.xid_age_warnings, "a transaction ID age warning")
        (warning,) = home.instance.primary.xid_age_warnings
        assert warning.startswith("database app has not been frozen for 1100 million transactions")
        await home.member.sql(warning.rpartition(": ")[2])
        await eventually(lambda: not home.instance.primary.xid_age_warnings, "the suggested SQL clears the warning")
