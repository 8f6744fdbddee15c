"""Restore a backup into a database of another name, on the server that also has production."""

from __future__ import annotations

import pytest

from tests.sql.command import CommandError, matriarch


@pytest.fixture
def restore(source, tmp_path):
    """The backup has the row 1. Production must keep its later row 2."""
    source.create_database()
    source.sql("ALTER ROLE app CREATEDB", "postgres")
    source.sql("CREATE TABLE note AS SELECT 1 AS id")
    matriarch("backup", "--url", source.url(), "--store", tmp_path)
    source.sql("UPDATE note SET id = 2")
    yield lambda url, *options: matriarch("restore", "--store", tmp_path, "--to", url, *options)
    assert source.sql("TABLE note") == ["2"]


@pytest.mark.parametrize("user", ["app", "postgres"])
def test_in_place_replaces_the_database_in_the_url(source, restore, user):
    staging = source.url(user, "staging")
    restore(staging)
    for selection in ((), ("--database", "shop")):
        source.sql("DELETE FROM note", user, "staging")
        with pytest.raises(CommandError, match="add --yes"):
            restore(staging, "--in-place", *selection)
        assert restore(staging, "--in-place", "--dry-run", *selection)["destination"].startswith("staging at")
        assert source.sql("TABLE note", user, "staging") == []
        assert restore(staging, "--in-place", "--yes", *selection)["databases"] == ["staging"]
        assert source.sql("TABLE note", user, "staging") == ["1"]


def test_no_advice_leads_to_production(source, restore, tmp_path):
    def refusal(url: str, *options: str) -> str:
        with pytest.raises(CommandError) as error:
            restore(url, "--yes", *options)
        return str(error.value)

    for user in ("app", "postgres"):
        assert "place" not in refusal(source.url(user, "postgres"))
    refusal(source.url("postgres", "template1"), "--in-place")
    source.sql("CREATE DATABASE other")
    matriarch("backup", "--url", source.url("postgres", "postgres"), "--store", tmp_path)
    assert "/postgres" not in refusal(source.url("postgres", "staging"), "--in-place")


def test_a_table_comes_from_the_only_database_of_the_backup(source, restore):
    source.sql("CREATE DATABASE staging")
    restore(source.url("app", "staging"), "--table", "note", "--into-schema", "old")
    assert source.sql("TABLE old.note", "app", "staging") == ["1"]


def test_a_drill_queries_the_only_database(source, tmp_path):
    source.create_database()
    source.sql("CREATE TABLE note AS SELECT true AS kept")
    matriarch("backup", "--url", source.url(), "--store", tmp_path)
    assert matriarch("drill", "--store", tmp_path, "--query", "TABLE public.note")["queries"] == 1
