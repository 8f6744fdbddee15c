"""A rebuild from Debian testing does not change the release of an extension that databases depend on."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from dev.host import PROJECT


@pytest.mark.parametrize(
    ("package", "version", "packages", "is_accepted"),
    [
        ("postgresql-18-timescaledb", "2.31.0+dfsg-2", "", True),
        ("postgresql-18-timescaledb", "2.32.0+dfsg-1", "", False),
        ("postgresql-18-timescaledb", "2.32.0+dfsg-1", "postgresql-18-timescaledb", False),
        ("postgresql-18-timescaledb", "2.32.0+dfsg-1", "curl postgresql-18-timescaledb=2.32.0", True),
        ("postgresql-18-age", "1.9.0~rc0-1", "", False),
        ("postgresql-18-pgvector", "0.9.0-1", "", True),
    ],
)
def test_pins(package: str, version: str, packages: str, is_accepted: bool, tmp_path: Path) -> None:
    (tmp_path / "dpkg-deb").write_text(f"#!/bin/sh\n[ $3 = Package ] && echo {package} || echo {version}\n")
    (tmp_path / "dpkg-deb").chmod(0o755)
    command = ["/bin/sh", "-euc", ". images/postgres/packages.sh; require_pinned file.deb advice"]
    environment = {"PATH": str(tmp_path), "PACKAGES": packages}
    result = subprocess.run(
        command, cwd=PROJECT, env=environment, capture_output=True, text=True, timeout=60, check=False
    )
    assert (result.returncode == 0, f"PACKAGES={package}=" in result.stderr) == (is_accepted, not is_accepted)
