"""The Citus image of a release, from a local apt repository with the vendor's paths, package name and version format.

The package's files come from the image in MATRIARCH_CITUS_IMAGE. No test contacts the vendor.
"""

from __future__ import annotations

import functools
import shutil
from http.server import SimpleHTTPRequestHandler

import pytest

from dev.containers import citus, images, rootfs, start_check
from dev.host import DevError, succeeds
from tests.images.apt_repository import add_to_pool, write_signed_indexes
from tests.images.https import serving
from tests.topology.citus.bank import citus_image

pytestmark = pytest.mark.timeout(1200)

VERSIONS = {"14.1": "14.1.7", "14.0": "14.0.3"}  # by series
CONTROL = """Package: {package}
Version: {version}.citus-1
Architecture: all
Depends: postgresql-17
Maintainer: none
Description: Citus
"""


def write_package(tree, version, installed):
    package = tree.name
    for folder in ("usr/lib/postgresql/17/lib", "usr/share/postgresql/17/extension"):
        (tree / folder).mkdir(parents=True)
        for path in (installed / folder).glob("citus*"):
            copy = shutil.copytree if path.is_dir() else shutil.copy
            copy(path, tree / folder / path.name)
    control = CONTROL.format(package=package, version=version)
    for name, text in {"DEBIAN/control": control, f"usr/share/doc/{package}/copyright": "the notice"}.items():
        (tree / name).parent.mkdir(mode=0o755, parents=True)
        (tree / name).write_text(text)


def create_repository(root, installed):
    debian = root / "community/debian"
    index = ""
    for series, version in VERSIONS.items():
        tree = root / "trixie" / f"postgresql-17-citus-{series}"
        write_package(tree, version, installed)
        index += add_to_pool(debian, tree)
    write_signed_indexes(debian, {"trixie": index})
    (debian / "key.asc").rename(root / "community/gpgkey")


@pytest.fixture(scope="module")
def build(tmp_path_factory):
    """A function that builds the image from the local repository, and returns its name."""
    root = tmp_path_factory.mktemp("citus")
    create_repository(root, rootfs.of_image(citus_image()).path)
    postgres = images.build(images.RECIPES["postgres"])
    handler = functools.partial(SimpleHTTPRequestHandler, directory=root)
    with serving(handler, tmp_path_factory.mktemp("tls")) as url, pytest.MonkeyPatch.context() as patch:
        patch.setenv("MATRIARCH_CITUS_MIRROR", f"{url}/community/")
        patch.setattr(images, "ARCHIVES", root / "archives")

        def build_image():
            image = citus.build(postgres)
            image.archive.unlink()  # Tests remove their images, and an archive would make the next build do nothing.
            return image.name

        yield build_image
    shutil.rmtree(root)


def test_the_image_has_citus_with_its_licence_and_source(build):
    image = build()  # The build itself starts Citus and reads a distributed table.
    try:
        shell = functools.partial(start_check.run_script, image)
        assert shell("id -u; ls -A /tmp") == "999\n"
        assert "13. Remote Network Interaction" in shell("cat /usr/share/doc/citus/LICENSE")
        assert shell("cat /usr/share/doc/citus/copyright") == "the notice"
        assert "/citusdata/citus/tree/v14.1.7\n" in shell("cat /usr/share/doc/citus/SOURCE")
    finally:
        succeeds(images.engine(), "rmi", image)


def test_another_series_is_not_taken_from_the_layer_cache(build, monkeypatch):
    built = [build()]
    try:
        monkeypatch.setenv("MATRIARCH_CITUS_VERSION", "14.0")
        built.append(build())
        assert "/tree/v14.0.3\n" in start_check.run_script(built[-1], "cat /usr/share/doc/citus/SOURCE")
    finally:
        succeeds(images.engine(), "rmi", *built)


def test_a_repository_with_another_signature_is_refused(build, tmp_path, monkeypatch):
    write_signed_indexes(tmp_path, {})
    monkeypatch.setenv("MATRIARCH_CITUS_KEY", str(tmp_path / "key.asc"))
    with pytest.raises(DevError, match=r"\nPACKAGES: apt cannot reach or verify"):
        build()


def test_a_missing_series_is_named(build, monkeypatch):
    monkeypatch.setenv("MATRIARCH_CITUS_VERSION", "9.9")
    with pytest.raises(DevError, match=r"\nPACKAGES: cannot download postgresql-17-citus-9\.9"):
        build()
