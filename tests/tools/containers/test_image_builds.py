"""The start check and the build argument PACKAGES, with the machine's real image builder."""

from __future__ import annotations

from pathlib import Path

import pytest

from dev.containers import images, start_check
from dev.host import DevError
from matriarch import __version__

pytestmark = pytest.mark.timeout(900)  # A test may have to build the images.


@pytest.mark.parametrize("kind", ["operator", "postgres"])
def test_the_images_start(kind: str) -> None:
    report = start_check.check(kind, images.build(images.RECIPES[kind]).name)
    assert __version__ in report
    assert ("PostgreSQL 17." in report) == (kind == "postgres")


def test_an_image_of_another_version_fails_the_check() -> None:
    with pytest.raises(DevError, match=r"instead of 0\.0\.1"):
        start_check.check("operator", images.build(images.RECIPES["operator"]).name, "0.0.1")


@pytest.mark.parametrize(
    ("kind", "lost", "message"),
    [
        ("operator", "/opt/matriarch/lib/python3*/site-packages/kopf", "kopf"),
        ("postgres", "/usr/lib/postgresql/17/lib/matriarch_door.so", "did not start"),
        ("postgres", "/usr/lib/postgresql/17/lib/vector.so", "extension vector"),
    ],
)
def test_a_damaged_image_fails_the_check(kind: str, lost: str, message: str, tmp_path: Path) -> None:
    file = tmp_path / "Containerfile"
    file.write_text(f"FROM {images.build(images.RECIPES[kind]).name} AS image\nUSER 0\nRUN rm -r {lost}\nUSER 999\n")
    damaged = images.build_file("damaged", file)
    damaged.archive.unlink()
    with pytest.raises(DevError, match=message):
        start_check.check(kind, damaged.name)


def test_an_unknown_package_fails_the_build(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MATRIARCH_PACKAGES", "curl postgresql-17-postg.s-3")  # As a regular expression, it would match.
    with pytest.raises(DevError, match=r"cannot install 'postgresql-17-postg\.s-3'"):
        images.runtime(images.RECIPES["postgres"])
