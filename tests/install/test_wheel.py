"""A wheel of these sources, installed without extras into a clean environment, gives a working command."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import zipfile
from email import message_from_bytes
from pathlib import Path

import grimp
import pytest

from dev.host import PROJECT, run
from matriarch import __version__

UV = shutil.which("uv", path=Path(sys.executable).parent) or "uv"


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    folder = tmp_path_factory.mktemp("wheel")
    run(UV, "build", "--quiet", "--wheel", "--python", sys.executable, "--out-dir", folder, PROJECT, timeout=240)
    (built,) = folder.glob("*.whl")
    return built


@pytest.fixture(scope="module")
def scripts(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The `bin` folder of a new environment. The lock only chooses versions: the wheel decides what is installed."""
    folder = tmp_path_factory.mktemp("venv")
    run(UV, "venv", "--quiet", "--python", sys.executable, folder, timeout=60)
    pins = PROJECT / "requirements/cli.txt"
    run(UV, "pip", "install", "--quiet", "--python", folder / "bin/python", "--constraint", pins, wheel, timeout=300)
    return folder / "bin"


def execute(program: Path, *arguments: object, home: Path) -> subprocess.CompletedProcess[str]:
    """Run an installed program away from the sources and from the user's settings."""
    environment = {"HOME": str(home), "PATH": os.defpath}
    command = [str(word) for word in (program, *arguments)]
    return subprocess.run(command, env=environment, cwd=home, capture_output=True, text=True, timeout=120, check=False)


@pytest.mark.parametrize("name", ["matriarch", "kubectl-matriarch"])
def test_help_and_version(scripts: Path, tmp_path: Path, name: str) -> None:
    shown = execute(scripts / name, "--help", home=tmp_path)
    assert (shown.returncode, shown.stderr) == (0, "")
    assert "switchover" in shown.stdout
    assert execute(scripts / name, "version", home=tmp_path).stdout.strip() == __version__


def test_the_demo_needs_only_the_package(scripts: Path, tmp_path: Path) -> None:
    result = execute(scripts / "matriarch", "demo", "--no-serve", home=tmp_path)
    assert (result.returncode, list(tmp_path.iterdir())) == (0, []), result.stdout + result.stderr


def test_a_key_is_generated(scripts: Path, tmp_path: Path) -> None:
    result = execute(scripts / "matriarch", "keys", "make", "--private", "key", "--public", "key.pub", home=tmp_path)
    assert result.returncode == 0, result.stderr
    private_key = (tmp_path / "key").read_bytes()
    public_key = (tmp_path / "key.pub").read_bytes()
    assert b"" != private_key != public_key


def test_a_local_store_is_listed(scripts: Path, tmp_path: Path) -> None:
    (tmp_path / "store").mkdir()
    result = execute(scripts / "matriarch", "backups", "--store", tmp_path / "store", "-o", "json", home=tmp_path)
    assert result.returncode == 0, result.stderr
    assert json.loads(result.stdout) == {"backups": [], "damaged": []}


def test_a_missing_kubeconfig_is_one_line_of_error(scripts: Path, tmp_path: Path) -> None:
    result = execute(scripts / "matriarch", "list", home=tmp_path)
    assert result.returncode == 1
    (line,) = result.stderr.splitlines()
    assert "KUBECONFIG" in line


def test_every_lazy_import_of_the_command_is_installed(scripts: Path, tmp_path: Path) -> None:
    """Commands import their modules when they run, so `--help` alone would miss a dependency."""
    graph = grimp.build_graph(
        "matriarch", include_external_packages=True, exclude_type_checking_imports=True, cache_dir=None
    )
    modules = graph.find_upstream_modules("matriarch.cli", as_package=True) | graph.find_descendants("matriarch.cli")
    assert {"boto3", "kubernetes", "typer"} <= modules
    code = "import importlib, sys\nfor name in sys.argv[1:]: importlib.import_module(name)"
    result = execute(scripts / "python", "-c", code, *sorted(modules), home=tmp_path)
    assert result.returncode == 0, result.stderr


def test_the_wheel_has_every_file_of_the_package(wheel: Path) -> None:
    sources = PROJECT / "operator"
    files = [path for path in (sources / "matriarch").rglob("*") if path.is_file() and "__pycache__" not in path.parts]
    with zipfile.ZipFile(wheel) as archive:
        assert {str(path.relative_to(sources)) for path in files} <= set(archive.namelist())


def test_the_documented_extras_exist(wheel: Path) -> None:
    with zipfile.ZipFile(wheel) as archive:
        metadata = message_from_bytes(archive.read(f"matriarch-{__version__}.dist-info/METADATA"))
    assert set(metadata.get_all("Provides-Extra", [])) >= {"operator", "dev"}


def test_directory_backup_reports_missing_c_library(scripts, tmp_path):
    """The library is built into the image, and is not part of the wheel."""
    url = f"postgresql:///app?host={tmp_path}"  # no server listens there
    options = ("--store", tmp_path, "--format", "directory", "--unencrypted")
    assert "C library" in execute(scripts / "matriarch", "backup", "--url", url, *options, home=tmp_path).stderr
