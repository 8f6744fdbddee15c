"""A program out of a Debian package: alone, or not at all."""

from __future__ import annotations

import hashlib
import shutil
from pathlib import Path

import pytest

from dev.host import DevError, run
from dev.machine.hostconfig import Archives
from dev.toolchain import debian

LISTED = "listed"
"""A file beside the programs: apt-get has its list of packages."""
APT = f"""#!/bin/sh
here=$(dirname "$0")
[ "$1" = update ] && touch "$here/{LISTED}"
[ "$1" = download ] && {{ [ -e "$here/{LISTED}" ] || {{ echo "no package $3" >&2; exit 100; }}; touch "$3_1.0.deb"; }}
exit 0
"""
DPKG = """#!/bin/sh
mkdir -p "$3/usr/bin" "$3/etc/init.d" && echo tool >"$3/usr/bin/tool"
"""


@pytest.fixture
def machine(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Its programs are the test's."""
    path = tmp_path / "path"
    path.mkdir()
    monkeypatch.setenv("PATH", f"{path}:/usr/bin:/bin")
    for name, text in (("apt-get", APT), ("dpkg-deb", DPKG)):
        (path / name).write_text(text)
        (path / name).chmod(0o755)
    (tmp_path / "made").mkdir()
    return path


@pytest.mark.parametrize("listed", [True, False])
def test_the_program_comes_alone_whether_or_not_packages_were_listed(machine: Path, *, listed: bool) -> None:
    if listed:
        (machine / LISTED).touch()
    made = machine.parent / "made"
    debian.fetch("tools", "usr/bin/tool", made)
    assert [f.name for f in made.iterdir()] == ["tool"]


@pytest.mark.parametrize(
    ("path", "says"), [("usr/bin/other", "not as expected"), ("usr/bin/tool", "no package")], ids=["no file", "none"]
)
def test_what_is_not_there_leaves_nothing(machine: Path, path: str, says: str) -> None:
    if says == "no package":
        (machine / "apt-get").write_text(APT.replace("touch", "true"))
    made = machine.parent / "made"
    with pytest.raises(DevError, match=says):
        debian.fetch("tools", path, made)
    assert not list(made.iterdir())


def test_where_there_is_no_apt_it_is_said(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(DevError, match="no Debian"):
        debian.fetch("tools", "usr/bin/tool", tmp_path)


@pytest.mark.skipif(not shutil.which("apt-get"), reason="needs apt")
def test_an_unsigned_archive_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    archive = tmp_path / "archive"
    made = tmp_path / "made"
    tree = tmp_path / "tree"
    architecture = run("dpkg", "--print-architecture").strip()
    index = archive / f"dists/other/main/binary-{architecture}/Packages"
    for folder in (index.parent, made, tree / "DEBIAN", tree / "usr/bin"):
        folder.mkdir(parents=True)
    control = "Package: tools\nVersion: 1\nArchitecture: all\n"
    (tree / "DEBIAN/control").write_text(control)
    (tree / "usr/bin/tool").write_text("tool")
    run("dpkg-deb", "--build", tree, archive / "tools.deb")
    package = (archive / "tools.deb").read_bytes()
    index.write_text(
        f"{control}Filename: tools.deb\nSize: {len(package)}\nSHA256: {hashlib.sha256(package).hexdigest()}\n"
    )
    monkeypatch.setattr(debian, "debian_archives", lambda: Archives(f"copy:{archive}"))
    with pytest.raises(DevError):
        debian.fetch("tools", "usr/bin/tool", made, suite="other")
    assert not list(made.iterdir())

    # The missing signature is the only obstacle.
    monkeypatch.setattr(debian, "KEYRING", f"{debian.KEYRING} trusted=yes")
    debian.fetch("tools", "usr/bin/tool", made, suite="other")
    assert (made / "tool").read_text() == "tool"
