"""An old Go, such as Debian 12's, downloads a toolchain that can build the programs."""

from __future__ import annotations

import os
import shutil
import subprocess
from typing import TYPE_CHECKING

import pytest

from dev.toolchain import gotoolchain

if TYPE_CHECKING:
    from pathlib import Path

OLD = """\
#!/bin/sh
case "$1" in
version) echo "go version go1.%s linux/arm64" ;;
env) printf 'linux\\narm64\\n' ;;
mod)
    root="$GOMODCACHE/$3"
    mkdir -p "$root/bin" "$root/pkg/tool/linux_arm64" "$root/src/cmd"
    echo 'module std' >"$root/src/_go.mod"
    printf '#!/bin/sh\\necho new\\n' >"$root/bin/go"
    echo >"$root/pkg/tool/linux_arm64/link" ;;
esac
"""


@pytest.fixture
def cache(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setattr(gotoolchain, "CACHE", tmp_path / "cache")
    monkeypatch.setattr(gotoolchain, "INSTALLED", tmp_path / "nowhere")
    monkeypatch.setenv("PATH", f"{tmp_path}{os.pathsep}/usr/bin{os.pathsep}/bin")
    monkeypatch.setenv("GOROOT", "/usr/lib/go-1.19")
    return tmp_path / "cache"


def _install(folder: Path, minor: int) -> None:
    (folder / "go").write_text(OLD % minor)
    (folder / "go").chmod(0o755)


def test_an_old_go_fetches_a_newer_one_once(tmp_path: Path, cache: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    path = os.environ["PATH"]
    _install(tmp_path, 19)
    for _ in range(2):
        monkeypatch.setenv("PATH", path)
        gotoolchain.put_on_path()
        assert subprocess.check_output(["go"], text=True) == "new\n"
        assert "GOROOT" not in os.environ
        (toolchain,) = cache.iterdir()
        assert os.access(toolchain / "pkg/tool/linux_arm64/link", os.X_OK)
        assert (toolchain / "src/go.mod").read_text() == "module std\n"
        (tmp_path / "go").write_text((tmp_path / "go").read_text().replace("mod)", "mod) exit 1;;\nnever)"))


def test_go_with_automatic_toolchain_downloads_is_used_as_is(tmp_path: Path, cache: Path) -> None:
    _install(tmp_path, 21)
    gotoolchain.put_on_path()
    assert shutil.which("go") == str(tmp_path / "go")
    assert not cache.exists()
