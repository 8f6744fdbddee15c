"""Import, undo and restores respect what has changed in the meantime."""

from __future__ import annotations

import threading

import pytest

from matriarch.online_import import switch
from tests.sql.command import CommandError, matriarch
from tests.sql.paths import back_up_files, commit

pytestmark = [pytest.mark.core, pytest.mark.timeout(180)]

NOTES = "TABLE note ORDER BY id"


@pytest.fixture(autouse=True)
def notes(source):
    source.create_database()
    source.sql("CREATE TABLE note (id int PRIMARY KEY, body text); INSERT INTO note VALUES (1, 'first')")


def test_a_cutover_waits_for_the_last_write_before_the_pause(source, target, monkeypatch):
    # A session's lock would not delay the target, because the cut-over ends its sessions.
    unlock = threading.Timer(2, target.sql, ["SET default_transaction_read_only = off; ROLLBACK PREPARED 'lag'"])
    close = switch._close_live_side

    async def write_and_close(run):
        target.sql("BEGIN READ WRITE; LOCK note IN SHARE MODE; PREPARE TRANSACTION 'lag'")
        source.sql("INSERT INTO note VALUES (2, 'last')")
        unlock.start()
        return await close(run)

    monkeypatch.setattr(switch, "_close_live_side", write_and_close)
    target.create_database()
    sides = ("--url", source.url("postgres"), "--to", target.url("postgres"), "--yes")
    matriarch("import", "start", *sides)
    matriarch("import", "cutover", *sides)
    unlock.join(60)
    assert target.sql(NOTES) == ["1|first", "2|last"]


def test_undo_keeps_an_inserted_row_that_was_edited_later(source):
    archive = back_up_files(source)
    mistake = commit(source, "DELETE FROM note; INSERT INTO note VALUES (2, 'wrong'), (3, 'wrong')")
    source.sql("UPDATE note SET body = 'edited' WHERE id = 3")
    result = matriarch("undo", *archive, "--transaction", mistake, "--apply", "--skip-conflicts")
    assert source.sql(NOTES) == ["1|first", "3|edited"]
    assert [conflict["kind"] for conflict in result["conflicts"]] == ["Edited"]


def test_a_restored_table_gets_row_security_that_is_newer_than_the_backup(source, tmp_path):
    matriarch("backup", "--url", source.url(), "--store", tmp_path)
    source.sql("UPDATE note SET body = 'later'; ALTER TABLE note ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY")
    matriarch("restore", "--store", tmp_path, "--to", source.url(), "--table", "note", "--into-schema", "old")
    assert source.sql("TABLE old.note; TABLE note", "postgres") == ["1|first", "1|later"]
    assert source.sql("TABLE old.note") == []


def test_an_owners_restore_is_rolled_back_if_its_rows_differ_from_the_backup(source, tmp_path):
    matriarch("backup", "--url", source.url(), "--store", tmp_path)
    source.sql(
        """UPDATE note SET body = 'later'; CREATE SCHEMA provider;
        CREATE FUNCTION provider.edit() RETURNS event_trigger LANGUAGE plpgsql AS
            'BEGIN UPDATE public.note SET body = NULL; EXCEPTION WHEN undefined_table THEN END';
        CREATE EVENT TRIGGER edit ON ddl_command_end WHEN TAG IN ('ALTER TABLE') EXECUTE FUNCTION provider.edit()""",
        "postgres",
    )
    with pytest.raises(CommandError, match="VerificationFailed"):
        matriarch("restore", "--store", tmp_path, "--to", source.url(), "--in-place", "--drop-old", "--yes")
    assert source.sql(NOTES) == ["1|later"]
