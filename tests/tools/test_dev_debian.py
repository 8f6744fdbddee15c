"""A program out of a Debian package: alone, or not at all."""

from __future__ import annotations

from pathlib import Path

import pytest

from dev import debian
from dev.host import DevError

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
