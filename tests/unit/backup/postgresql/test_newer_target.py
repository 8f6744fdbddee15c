"""The parts of a restore into PostgreSQL 19 that need no server."""

from dataclasses import replace

import pytest

from matriarch.backup.postgresql.load.removed_settings import without_removed_settings
from matriarch.backup.postgresql.logical.roles import split_settings
from matriarch.sql.roles import StoredSetting
from tests.unit.support.stored_backups import ORIGIN


@pytest.mark.parametrize("version", ["19.0", "19rc1", "19beta2", "19devel"])
def test_major_version_of_a_backup(version):
    assert replace(ORIGIN, server_version=version).major == 19


@pytest.mark.parametrize(("role", "database"), [("", ""), ('a"b', ""), ("", "shop"), ("app", "shop")])
@pytest.mark.parametrize(
    ("major", "name", "value", "is_removed"),
    [
        (19, "escape_string_warning", "on", True),
        (19, "standard_conforming_strings", "off", True),
        (19, "standard_conforming_strings", "FALSE", True),
        (19, "standard_conforming_strings", "on", False),
        (18, "standard_conforming_strings", "off", False),
        (19, "app.note", """\nALTER ROLE ALL SET "escape_string_warning" TO 'on';\n""", False),
    ],
)
def test_only_rejected_settings_are_left_out(role, database, major, name, value, is_removed):
    sql = StoredSetting(role, database, name, value).set_sql() + ";"
    warnings = []
    assert without_removed_settings(sql, major, warnings.append) == ("" if is_removed else sql)
    assert bool(warnings) == is_removed


def test_empty_library_list_of_all_roles_is_loaded_last():
    sql = StoredSetting("", "", "session_preload_libraries", "").set_sql() + ";\n"
    assert split_settings(sql.encode()) == (b"", [sql])
