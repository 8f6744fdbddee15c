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

PACKAGE = "postgresql-17-citus-14.1"
CONTROL = f"""Package: {PACKAGE}
Version: 14.1.7.citus-1
Architecture: all
Depends: postgresql-17
Maintainer: none
Description: Citus
"""


def create_repository(root, installed):
    tree = root / "trixie" / PACKAGE
    for folder in ("usr/lib/postgresql/17/lib", "usr/share/postgresql/17/extension"):
        (tree / folder).mkdir(parents=True)
        for path in (installed / folder).glob("citus*"):
            copy = shutil.copytree if path.is_dir() else shutil.copy
            copy(path, tree / folder / path.name)
    for name, text in {"DEBIAN/control": CONTROL, f"usr/share/doc/{PACKAGE}/copyright": "the notice"}.items():
        (tree / name).parent.mkdir(mode=0o755, parents=True)
        (tree / name).write_text(text)
    debian = root / "community/debian"
    write_signed_indexes(debian, {"trixie": add_to_pool(debian, tree)})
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
        yield lambda: citus.build(postgres).name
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


def test_a_repository_with_another_signature_is_refused(build, tmp_path, monkeypatch):
    write_signed_indexes(tmp_path, {})
    monkeypatch.setenv("MATRIARCH_CITUS_KEY", str(tmp_path / "key.asc"))
    with pytest.raises(DevError, match=r"\nPACKAGES: apt cannot reach or verify"):
        build()


def test_a_missing_series_is_named(build, monkeypatch):
    monkeypatch.setenv("MATRIARCH_CITUS_VERSION", "9.9")
    with pytest.raises(DevError, match=r"\nPACKAGES: cannot download postgresql-17-citus-9\.9"):
        build()
