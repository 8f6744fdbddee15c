"""PostgreSQL's programs are found in the usual folders, and a missing one is reported with its install command."""

from __future__ import annotations

import pytest

from matriarch.backup.postgresql import installed_tools
from matriarch.backup.postgresql.installed_tools import find_tool, require_temporary_server, require_tool
from matriarch.common.errors import Refused
from matriarch.postgres.install_advice import install_advice


@pytest.fixture
def install(tmp_path, monkeypatch):
    """Return a function that adds programs to an Ubuntu machine without PostgreSQL, whose PATH is /bin."""
    folders = [f"{tmp_path}{pattern}" for pattern in installed_tools.INSTALL_FOLDERS]
    monkeypatch.setattr(installed_tools, "INSTALL_FOLDERS", folders)
    monkeypatch.setattr(installed_tools, "system_names", lambda: ["ubuntu", "debian"])
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))

    def install(folder, major, tools=("pg_dump", "initdb", "postgres")):
        path = tmp_path / folder
        path.mkdir(parents=True)
        for tool in tools:
            (path / tool).write_text(f"#!/bin/sh\necho '{tool} (PostgreSQL) {major}.6'\n")
            (path / tool).chmod(0o755)
        return path

    return install


@pytest.mark.parametrize(
    "folder",
    [
        "usr/lib/postgresql/17/bin",
        "usr/pgsql-17/bin",
        "usr/libexec/postgresql17",
        "opt/homebrew/opt/postgresql@17/bin",
        "usr/local/opt/libpq/bin",
        "Applications/Postgres.app/Contents/Versions/17/bin",
    ],
)
def test_a_matching_version_replaces_an_old_one_on_the_path(install, folder):
    install("bin", 15)
    install("usr/pgsql-18/bin", 18)
    matching = install(folder, 17)
    assert find_tool("pg_dump", 17) == str(matching / "pg_dump")


def test_a_later_version_on_the_path_is_used_except_for_data_files(install):
    install("bin", 18)
    install("usr/pgsql-17/bin", 17)
    assert require_tool("pg_dump", 17) == (18, 6)
    assert require_tool("postgres", 17) == (17, 6)
    with pytest.raises(Refused, match="apt install postgresql-16`"):
        require_tool("postgres", 16)


@pytest.mark.parametrize("tools", [(), ("pg_dump",)], ids=["missing", "old"])
def test_the_refusal_has_the_install_command(install, tools):
    install("bin", 15, tools)
    with pytest.raises(Refused, match="apt install postgresql-client-17`") as refusal:
        require_tool("pg_dump", 17)
    assert refusal.value.reason == "VersionUnsupported"


def test_an_initdb_without_a_server_does_not_count(install):
    install("bin", 17, ["initdb"])
    with pytest.raises(Refused, match="apt install postgresql-17`"):
        require_temporary_server(17)


@pytest.mark.parametrize(
    ("systems", "command"),
    [
        (["darwin"], "brew install postgresql@17"),
        (["rocky", "rhel", "fedora"], "dnf install postgresql17-server"),
        (["alpine"], "apk add postgresql17 "),
        (["nixos"], "postgresql.org/download"),
    ],
)
def test_the_install_command_fits_the_system(systems, command):
    assert command in install_advice(systems, 17, server=True)
