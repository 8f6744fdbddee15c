"""The variables of a command in a rehearsal's Pod."""

import subprocess

import pytest

from matriarch.api.migration import CommandVariable
from matriarch.controller.migration.variables import rehearsal_variables, sqlite_rehearsal_command


def rehearsed(*variables):
    parsed = [CommandVariable.model_validate(variable) for variable in variables]
    return {each.name: each.value for each in rehearsal_variables(parsed, "orders-app", database="shop", role="app")}


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ({"OLD": "postgresql+psycopg://u:p@db:6432/old?host=db"}, ["postgresql+psycopg://u:p@127.0.0.1:5432/old"]),
        ({"OPTIONS": "-Durl=jdbc:postgresql://db/old -Dx"}, ["-Durl=jdbc:postgresql://127.0.0.1:5432/old -Dx"]),
        ({"OLD": "host=db dbname=old"}, ["host='127.0.0.1' dbname='old' port='5432'"]),
        ({"OLD_HOST": "db", "OLD_PORT": "6432", "OLD_DB": "old"}, ["127.0.0.1", "5432", "old"]),
        ({"REDIS_URL": "redis://cache/0", "REDIS_HOST": "cache", "REDIS_DB": "0"}, ["redis://cache/0", "cache", "0"]),
    ],
)
def test_every_postgresql_server_becomes_the_pods_own(given, expected):
    assert list(rehearsed(*({"name": name, "value": value} for name, value in given.items())).values()) == expected


def test_only_the_applications_secret_is_replaced():
    assert rehearsed(
        {"name": "DIRECT_URL", "secretKeyRef": {"name": "orders-app", "key": "uri"}},
        {"name": "OLD", "secretKeyRef": {"name": "old", "key": "uri"}},
        {"name": "CHOSEN", "value": "postgresql://test/old", "secretKeyRef": {"name": "old", "key": "uri"}},
    ) == {"DIRECT_URL": "postgresql://app@127.0.0.1:5432/shop", "OLD": None, "CHOSEN": "postgresql://test/old"}


@pytest.mark.parametrize("key", ["pooler-uri", "pooler-ro-uri", "home-uri"])
def test_every_route_leads_to_the_copy(key):
    variable = {"name": "URL", "secretKeyRef": {"name": "orders-app", "key": key}}
    assert rehearsed(variable) == {"URL": "postgresql://app@127.0.0.1:5432/shop"}


def test_variables_that_name_the_sqlite_file_lead_to_the_copy():
    variables = [
        {"name": "DATABASE_URL", "secretKeyRef": {"name": "notes-app", "key": "uri"}},
        {"name": "FILE", "secretKeyRef": {"name": "notes-app", "key": "path"}},
        {"name": "OWN", "value": "sqlite:////var/lib/matriarch/sqlite/app.db?a='$b'"},
    ]
    parsed = [CommandVariable.model_validate(variable) for variable in variables]
    command = sqlite_rehearsal_command(["printenv", "DATABASE_URL", "FILE", "OWN"], parsed, "notes-app")
    output = subprocess.check_output(command, env={"DATABASE_URL": "file:/a b/copy.db"}, text=True, timeout=30)
    assert output.splitlines() == ["file:/a b/copy.db", "/a b/copy.db", "sqlite:////a b/copy.db?a='$b'"]
