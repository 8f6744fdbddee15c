"""The options of an image build, as a user without root, buildah or GNU tools passes them to Docker."""

from __future__ import annotations

import json
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path

import pytest

from dev.containers.images import REGISTRY_BASE
from dev.host import PROJECT

# Records its calls and remembers which images it built. A file named after a command makes that command fail.
DOCKER = """#!/bin/sh
echo "$*" >> "$HOME/calls"
if [ -e "$HOME/fail-$1" ]; then /bin/cat "$HOME/fail-$1" >&2; exit 1; fi
case $1 in
    version) echo linux/arm64;;
    image) [ -e "$HOME/image-${3##*/}" ];;
    save) : > "$3";;
    build) while [ "$1" != --tag ]; do shift; done; : > "$HOME/image-${2##*/}";;
esac
"""
ON_MACOS = "import platform; platform.system = lambda: 'Darwin'; from dev.containers import images; images.main()"


@dataclass
class Laptop:
    home: Path

    def run(self, *arguments: str, **variables: str) -> subprocess.CompletedProcess[str]:
        (self.home / "calls").write_text("")
        folders = {"MATRIARCH_CACHE": self.home / "cache", "MATRIARCH_STATE": self.home / "state"}
        environment = {"PATH": self.home, "HOME": self.home, **folders, **variables}
        command = [sys.executable, "-c", ON_MACOS, *arguments]
        return subprocess.run(
            command, env=environment, cwd=PROJECT, capture_output=True, text=True, timeout=120, check=False
        )

    def names(self, *arguments: str, **variables: str) -> dict[str, str]:
        result = self.run(*arguments, **variables)
        assert result.returncode == 0, result.stderr
        return {kind: image["name"] for kind, image in json.loads(result.stdout).items()}

    def calls(self, command: str) -> list[str]:
        return [call for call in (self.home / "calls").read_text().splitlines() if call.split()[0] == command]


@pytest.fixture
def laptop(tmp_path: Path) -> Laptop:
    (tmp_path / "docker").write_text(DOCKER)
    (tmp_path / "docker").chmod(0o755)
    return Laptop(tmp_path)


def test_packages_change_only_the_postgresql_images(laptop: Laptop) -> None:
    arguments = ("names", "postgres", "postgres-18", "operator")
    plain = laptop.names(*arguments)
    extended = laptop.names(*arguments, MATRIARCH_PACKAGES="bb aa")
    assert [kind for kind in plain if plain[kind] != extended[kind]] == ["postgres", "postgres-18"]
    assert laptop.names("build", "postgres", "--packages", "aa bb aa") == {"postgres": extended["postgres"]}
    assert ["PACKAGES=aa bb " in call and REGISTRY_BASE in call for call in laptop.calls("build")] == [True, True]


def test_the_image_for_18_takes_its_own_packages_and_any_platform(laptop: Laptop) -> None:
    options = ("--packages", "aa postgresql-18-repack", "--platform", "linux/arm64")
    laptop.names("build", "postgres-18", *options, MATRIARCH_TESTING_ARCHIVE="file:/snapshot")
    parent, child, _ = laptop.calls("build")
    assert ("PACKAGES=aa --" in parent, "PACKAGES=postgresql-18-repack --" in child) == (True, True)
    assert ["TESTING_ARCHIVE=file:/snapshot " in call for call in (parent, child)] == [True, True]


def test_pgdg_builds_18_from_the_containerfile_that_compiles_no_server(laptop: Laptop) -> None:
    debian = laptop.names("names", "all")
    pgdg = laptop.names("names", "all", MATRIARCH_PACKAGE_SOURCE="pgdg")
    assert [kind for kind in debian if debian[kind] != pgdg[kind]] == ["postgres", "postgres-18"]
    laptop.names("build", "postgres-18", "--package-source=pgdg", "--packages=aa postgresql-18-age=1.9.0")
    expected = ("PACKAGE_SOURCE=pgdg", "MAJOR=18", "PACKAGES=aa postgresql-18-age=1.9.0", "postgres/Containerfile")
    assert [all(word in call for word in expected) for call in laptop.calls("build")] == [True, True]


@pytest.mark.parametrize(
    "variable", [{"MATRIARCH_PGDG_MIRROR": "https://me:hunter2@localhost/apt"}, {"MATRIARCH_PGDG_KEY": "README.md"}]
)
def test_a_mirror_setting_that_could_put_a_secret_into_the_image_is_refused(laptop: Laptop, variable: dict) -> None:
    result = laptop.run("build", "--package-source=pgdg", **variable)
    assert (result.returncode, laptop.calls("build"), "hunter2" in result.stderr) == (1, [], False)
    assert next(iter(variable)) in result.stderr


def test_later_builds_keep_a_refresh(laptop: Laptop) -> None:
    old = laptop.names("build", "operator")
    refreshed = laptop.names("build", "--refresh")
    assert refreshed["operator"] != old["operator"]
    assert laptop.calls("pull") == [f"pull {REGISTRY_BASE}"]
    (argument,) = {call.partition("REFRESH=")[2].split()[0] for call in laptop.calls("build")}

    assert laptop.names("build") == refreshed
    assert laptop.calls("build") == []
    laptop.names("build", "postgres", "--packages", "aa")
    assert [f"REFRESH={argument} " in call for call in laptop.calls("build")] == [True, True]
    assert laptop.names("build", "operator", MATRIARCH_REFRESH="1")["operator"] not in {
        *old.values(),
        *refreshed.values(),
    }


def test_a_refresh_fails_if_the_base_cannot_be_pulled(laptop: Laptop) -> None:
    before = laptop.names("names")
    (laptop.home / "fail-pull").touch()
    assert laptop.run("build", "--refresh").returncode == 1
    assert laptop.names("names") == before


def test_another_platform_has_its_own_tag(laptop: Laptop) -> None:
    native = laptop.names("names", "operator")
    assert laptop.names("names", "operator", "--platform", "linux/arm64") == native
    cross_built = laptop.names("build", "operator", MATRIARCH_PLATFORM="linux/amd64")
    assert cross_built != native
    assert ["--platform linux/amd64" in call for call in laptop.calls("build")] == [True, True]
    assert laptop.names("names", "operator", DOCKER_DEFAULT_PLATFORM="linux/amd64") == cross_built


@pytest.mark.parametrize(
    ("option", "named"),
    [
        ("--packages=postgis,pgrouting", "postgis,pgrouting"),
        ("--packages=-y", "-y"),
        ("--packages=curl-", "curl-"),
        ("--packages=postgresql-17-*", "postgresql-17-*"),
        ("--package-source=PGDG", "PGDG"),
        ("--packages=curl=", "curl="),
        ("--platform=amd64", "linux/amd64"),
    ],
)
def test_a_bad_option_changes_nothing(laptop: Laptop, option: str, named: str) -> None:
    result = laptop.run("build", "--refresh", option)
    assert (result.returncode, len(result.stderr.splitlines())) == (1, 1)
    assert named in result.stderr
    assert laptop.calls("build") == laptop.calls("pull") == []


def test_an_unknown_package_is_named_although_buildkit_prints_much_more(laptop: Laptop) -> None:
    log = "#9 RUN echo \"PACKAGES: '$name'\"\n#9 4.102 PACKAGES: apt cannot install 'postgiss'\n" + "context\n" * 60
    (laptop.home / "fail-build").write_text(log)
    result = laptop.run("build", "postgres", "--packages", "postgiss")
    assert (result.returncode, result.stderr.splitlines()[-1]) == (1, "PACKAGES: apt cannot install 'postgiss'")


def test_a_stopped_docker_is_named_as_the_cause(laptop: Laptop) -> None:
    (laptop.home / "fail-version").touch()
    result = laptop.run("build", "operator")
    assert result.returncode == 1
    assert "start Docker" in result.stderr
