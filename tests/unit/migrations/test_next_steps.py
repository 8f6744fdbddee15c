"""A refusal of a file names the way out for the entry point that read the file."""

from dataclasses import replace

import pytest

from matriarch.common.errors import Refused
from matriarch.migrations.plan import check_files
from matriarch.migrations.source import read_migrations


@pytest.mark.parametrize(
    ("files", "for_command", "for_resource"),
    [
        ({"V1__a.sql": "SELECT ${owner};"}, "--placeholder", "`placeholders`"),
        ({"V1__a.sql": "SELECT 1;", "beforeEachMigrate.sql": "SELECT ${owner};"}, "--placeholder", "`placeholders`"),
        ({"1_a.sql": "SELECT 1;", "2_b.go": "package migrations"}, "migrate adopt", "matriarch.dev/resolve=adopt"),
    ],
)
@pytest.mark.parametrize("in_resource", [False, True])
def test_a_refused_file_has_a_step_for_each_entry_point(tmp_path, files, for_command, for_resource, in_resource):
    for name, text in files.items():
        (tmp_path / name).write_text(text)
    with pytest.raises(Refused) as refusal:
        check_files(replace(read_migrations(tmp_path, "sql"), in_resource=in_resource))
    message = refusal.value.describe(in_resource=in_resource)
    assert (for_command in message, for_resource in message) == (not in_resource, in_resource)
