"""The read-only commands of known tools, and the errors that a check may publish."""

from __future__ import annotations

import pytest

from matriarch.migrations.known_tools import recognise_command
from matriarch.migrations.public_errors import public_error
from matriarch.migrations.runner import Failure


@pytest.mark.parametrize(
    ("command", "status"),
    [
        ("uv run alembic -c prod.ini upgrade head", "uv run alembic -c prod.ini current"),
        ("./manage.py migrate --noinput shop 0002 --database other", "./manage.py showmigrations --database other"),
        ("npx prisma@8 db migrate --advance-ref db --db=URL", "npx prisma@8 migration status --db=URL"),
        ("npm run migrate", None),
    ],
)
def test_the_read_only_command_keeps_the_options_that_choose_a_database(command, status):
    found = recognise_command(command.split())
    assert (found and " ".join(found[1])) == status


@pytest.mark.parametrize(
    ("error", "kept"),
    [
        ('invalid input syntax for type integer: "secret"', "integer"),
        ("guest secret is blocked (SQLSTATE 23514)", "23514"),
        ('relation "secret" does not exist', "relation"),
        ('column "slug" does not exist', "slug"),
        ('could not create unique index "one_mail"\nDETAIL: Key (mail)=(secret) is duplicated', "one_mail"),
    ],
)
def test_a_public_error_has_names_but_no_values(error, kept):
    text = public_error(Failure("2", "MigrationFailed", "RolledBack", error, error, needs_resolve=True), "SELECT slug")
    assert (kept in text, "secret" in text) == (True, False)
