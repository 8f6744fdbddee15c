"""Prebuilt programs are installed only if they match their pinned checksums."""

from __future__ import annotations

import hashlib
import subprocess
from pathlib import Path

import pytest

from dev.host import DevError
from dev.toolchain import conda, debian, programs

TOOL = b"#!/bin/sh\necho tool\n"
PINNED = conda.PinnedPrograms(("tool=1.0=0",), {"tool": hashlib.sha256(TOOL).hexdigest()})

MICROMAMBA = """#!/bin/sh
while [ $# -gt 0 ]; do [ "$1" = --prefix ] && prefix=$2; shift; done
mkdir -p "$prefix/bin" && printf '%s' '{content}' > "$prefix/bin/tool"
exit {code}
"""


@pytest.fixture
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return the install directory, and prepare PATH for a fake `micromamba`."""
    (tmp_path / "path").mkdir()
    monkeypatch.setenv("PATH", f"{tmp_path / 'path'}:/usr/bin:/bin")
    monkeypatch.setattr(conda, "is_supported", lambda: True)
    target = tmp_path / "made"
    target.mkdir()
    return target


def _micromamba(folder: Path, content: str = TOOL.decode(), code: int = 0) -> None:
    script = folder.parent / "path" / "micromamba"
    script.write_text(MICROMAMBA.format(content=content, code=code))
    script.chmod(0o755)


def test_fetch_installs_only_the_pinned_files(folder: Path) -> None:
    _micromamba(folder)
    conda.fetch(PINNED, folder)
    assert [f.name for f in folder.iterdir()] == ["tool"]


@pytest.mark.parametrize(
    ("content", "code", "message"),
    [("something else", 0, "SHA-256"), (TOOL.decode(), 1, "micromamba")],
    ids=["another file", "no package"],
)
def test_failed_fetch_leaves_no_files(folder: Path, content: str, code: int, message: str) -> None:
    _micromamba(folder, content, code)
    with pytest.raises(DevError, match=message):
        conda.fetch(PINNED, folder)
    assert not list(folder.iterdir())


def test_program_is_compiled_if_the_prebuilt_one_is_rejected(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def compiled(program: programs.Program, half: Path) -> None:
        (half / program.name).write_text("compiled")

    _micromamba(folder, "something else")
    monkeypatch.setattr(programs, "BIN", folder)
    monkeypatch.setattr(programs, "CACHE", folder.parent)
    monkeypatch.setattr(programs, "_compile", compiled)
    tool = programs.Program("tool", "no time", module="example.com/tool", ready=PINNED)
    monkeypatch.setattr(programs, "PROGRAMS", {"tool": tool})
    assert programs.ensure("tool").read_text() == "compiled"


@pytest.mark.parametrize(
    ("debians_etcd", "used"),
    [("echo packaged", "packaged"), ("exit 127", "compiled"), (None, "compiled")],
    ids=["packaged etcd", "packaged etcd does not run", "no packaged etcd"],
)
def test_kubebox_dispatches_to_components_by_name(
    folder: Path, monkeypatch: pytest.MonkeyPatch, debians_etcd: str | None, used: str
) -> None:
    def packaged(package: str, path: str, half: Path, *, suite: str) -> None:
        if debians_etcd is None:
            raise DevError("no package")
        (half / "etcd").write_text(f"#!/bin/sh\n{debians_etcd}\n")
        (half / "etcd").chmod(0o755)

    def fetched(ready: conda.PinnedPrograms, half: Path) -> None:
        for name in ready.files:
            (half / name).write_text(f'#!/bin/sh\necho {name} "$@"\n')
            (half / name).chmod(0o755)

    def compiled(program: programs.Program, half: Path) -> None:
        (half / program.name).write_text("#!/bin/sh\necho compiled\n")
        (half / program.name).chmod(0o755)

    monkeypatch.setattr(programs, "BIN", folder / "my cache")
    monkeypatch.setattr(programs, "CACHE", folder.parent)
    monkeypatch.setattr(conda, "fetch", fetched)
    monkeypatch.setattr(debian, "fetch", packaged)
    monkeypatch.setattr(programs, "_compile", compiled)
    kubebox = programs.ensure("kubebox")
    output = subprocess.check_output([kubebox, "kubelet", "--root-dir", "a b"], text=True)
    assert output == "kubelet --root-dir a b\n"
    assert subprocess.check_output([kubebox, "etcd"], text=True).strip() == used
