"""PACKAGE_SOURCE=pgdg, with a local repository. The image for 18 covers both versions, because it also holds 17."""

from __future__ import annotations

import functools
import re
import shutil
from collections.abc import Iterator
from http.server import SimpleHTTPRequestHandler
from pathlib import Path

import pytest

from dev.containers import images, rootfs, start_check
from dev.host import PROJECT, DevError, succeeds
from dev.publishing import release, release_images
from tests.images.https import serving
from tests.images.pgdg import repository
from tests.install.local_registry import local_registry
from tests.postgres.backup.extensions.samples import COMMON, SAMPLES
from tests.postgres.major_upgrade.volume import VOLUME, Volume

pytestmark = pytest.mark.timeout(2400)  # The first test may have to compile Debian's 18.

RECIPE = images.postgres_recipe("18")


@pytest.fixture(scope="module")
def from_debian() -> rootfs.Rootfs:
    return rootfs.ensure("18")


@pytest.fixture(scope="module")
def mirror(from_debian: rootfs.Rootfs, tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    root = tmp_path_factory.mktemp("pgdg")
    repository.create(root, from_debian.path)
    handler = functools.partial(SimpleHTTPRequestHandler, directory=root)
    with serving(handler, tmp_path_factory.mktemp("tls")) as url, pytest.MonkeyPatch.context() as patch:
        patch.setenv("MATRIARCH_PGDG_MIRROR", url)
        patch.setenv("MATRIARCH_PGDG_KEY", str(root / "key.asc"))
        patch.setenv("MATRIARCH_PACKAGE_SOURCE", "pgdg")
        patch.setattr(images, "ARCHIVES", root / "archives")
        patch.setattr(rootfs, "FOLDER", root / "rootfs")
        yield
    shutil.rmtree(root)


@pytest.fixture(scope="module")
def image(mirror: None) -> Iterator[str]:
    name = images.build(RECIPE).name
    yield name
    succeeds(images.engine(), "rmi", name, images.runtime(RECIPE))


def test_both_versions_start_with_every_extension(image: str) -> None:
    assert re.findall(r"PostgreSQL (\d+)", start_check.check("postgres-18", image)) == ["17", "18"]
    assert start_check.run_script(image, "command -v postgres") == "/usr/lib/postgresql/18/bin/postgres\n"


def test_the_servers_come_from_the_repository_and_the_pins_hold(image: str) -> None:
    versions = dict(line.split("\t") for line in start_check.run_script(image, "dpkg-query --show").splitlines())
    for name in ("postgresql-17", "postgresql-17-partman", "postgresql-18", "postgresql-18-timescaledb"):
        assert versions[name].endswith(repository.SUFFIX)
    assert [name for name, version in versions.items() if version.startswith("99-")] == []
    assert start_check.run_script(image, "grep -rl pgdg /etc/apt; ls -A /tmp") == ""


@pytest.fixture
def planned(mirror: None, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[release.Release]:
    """The release of the README's command, for a local registry."""
    (command,) = re.findall(r"(?m)^make release (.*)", (PROJECT / "README.md").read_text())
    variables = dict(word.split("=") for word in command.split())
    assert variables.keys() == {"REGISTRY", "PACKAGE_SOURCE"}
    monkeypatch.setenv("MATRIARCH_PACKAGE_SOURCE", variables["PACKAGE_SOURCE"])
    monkeypatch.setenv("MATRIARCH_GZIP_LEVEL", "0")
    with local_registry(tmp_path / "registry") as port:
        plan = release.plan(f"localhost:{port}/matriarch")
        yield plan
    for recipe in (plan.recipe("cli"), plan.recipe("postgres")):
        runtime = f"localhost/matriarch/{recipe.name}-runtime:{images.runtime_tag(recipe, images.base_image())}"
        succeeds(images.engine(), "rmi", images.image_name(recipe), runtime)


def pushed_images(planned: release.Release) -> list[str]:
    return [name for name in planned.images if release_images.exists(planned.reference(name), plain_http=True)]


def test_the_readmes_command_publishes_every_extension(image: str, planned: release.Release, tmp_path: Path) -> None:
    release.publish(planned, tmp_path / "dist")
    assert pushed_images(planned) == ["postgres", "operator", "postgres-18", "cli"]
    packages = start_check.run_script(images.image_name(planned.recipe("postgres")), "dpkg-query --show")
    assert {f"postgresql-17-{name}" for name in repository.EXTENSIONS} <= set(packages.split())


def test_a_known_leak_is_a_warning_in_a_build_and_stops_a_release(
    planned: release.Release, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("MATRIARCH_PACKAGES", "postgresql-17-pgvector=0.8.0")
    images.build(planned.recipe("postgres"))
    assert "CVE-2026-3172" in capsys.readouterr().err
    with pytest.raises(DevError, match="CVE-2026-3172"):
        release.publish(planned, tmp_path / "dist")
    assert pushed_images(planned) == []


@pytest.mark.parametrize("version", [17, 18])
def test_a_volume_of_debians_image_keeps_working(
    from_debian: rootfs.Rootfs, image: str, version: int, tmp_path: Path
) -> None:
    def sql(on: rootfs.Rootfs, *statements: str) -> list[str]:
        script = ";\n".join(["SET search_path = public, ag_catalog; SET client_min_messages = error", *statements])
        return Volume(on, tmp_path).sql(script, version=version, preload="timescaledb,age")

    samples = {name: SAMPLES[name] for name in ("age", "timescaledb", "pg_partman", "vector")}
    reads = [sample.read for sample in samples.values()]
    from_pgdg = rootfs.of_image(image)
    from_debian.run([f"/usr/lib/postgresql/{version}/bin/initdb", "-N", f"{VOLUME}/pgdata"], data=tmp_path)
    create = [f"CREATE EXTENSION {name}" for name in samples]
    sql(from_debian, *create, COMMON, *(sample.fill for sample in samples.values()))
    assert sql(from_debian, *reads) == sql(from_pgdg, *reads) != []
    sql(from_pgdg, *(sample.write for sample in samples.values()))
    older = "pg_partman VERSION '5.2.4'" if version == 17 else "vector VERSION '0.8.0'"
    sql(from_pgdg, f"\\connect template1\nCREATE EXTENSION {older}")


def test_a_repository_without_the_projects_signature_is_refused(mirror: None, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("MATRIARCH_PGDG_KEY")
    with pytest.raises(DevError, match="verify trixie-pgdg"):
        images.runtime(RECIPE)
