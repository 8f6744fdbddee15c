"""Extracting a single program from a Debian package."""

from __future__ import annotations

import hashlib
import shutil
from pathlib import Path

import pytest

from dev.host import DevError, run
from dev.machine.hostconfig import Archives
from dev.toolchain import debian

LISTED = "listed"
"""The marker file that the fake `apt-get update` creates."""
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
    """Put fake `apt-get` and `dpkg-deb` programs on PATH, and return their directory."""
    path = tmp_path / "path"
    path.mkdir()
    monkeypatch.setenv("PATH", f"{path}:/usr/bin:/bin")
    for name, text in (("apt-get", APT), ("dpkg-deb", DPKG)):
        (path / name).write_text(text)
        (path / name).chmod(0o755)
    (tmp_path / "made").mkdir()
    return path


@pytest.mark.parametrize("listed", [True, False])
def test_fetch_extracts_only_the_program_with_or_without_package_lists(machine: Path, *, listed: bool) -> None:
    if listed:
        (machine / LISTED).touch()
    target = machine.parent / "made"
    debian.fetch("tools", "usr/bin/tool", target)
    assert [f.name for f in target.iterdir()] == ["tool"]


@pytest.mark.parametrize(
    ("path", "message"), [("usr/bin/other", "not as expected"), ("usr/bin/tool", "no package")], ids=["no file", "none"]
)
def test_missing_package_or_file_leaves_no_files(machine: Path, path: str, message: str) -> None:
    if message == "no package":
        (machine / "apt-get").write_text(APT.replace("touch", "true"))
    target = machine.parent / "made"
    with pytest.raises(DevError, match=message):
        debian.fetch("tools", path, target)
    assert not list(target.iterdir())


def test_missing_apt_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(DevError, match="no Debian"):
        debian.fetch("tools", "usr/bin/tool", tmp_path)


@pytest.mark.skipif(not shutil.which("apt-get"), reason="needs apt")
def test_an_unsigned_archive_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    archive = tmp_path / "archive"
    target = tmp_path / "made"
    tree = tmp_path / "tree"
    architecture = run("dpkg", "--print-architecture").strip()
    index = archive / f"dists/other/main/binary-{architecture}/Packages"
    for folder in (index.parent, target, tree / "DEBIAN", tree / "usr/bin"):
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
        debian.fetch("tools", "usr/bin/tool", target, suite="other")
    assert not list(target.iterdir())

    # The missing signature is the only obstacle.
    monkeypatch.setattr(debian, "KEYRING", f"{debian.KEYRING} trusted=yes")
    debian.fetch("tools", "usr/bin/tool", target, suite="other")
    assert (target / "tool").read_text() == "tool"
