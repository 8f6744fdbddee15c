"""Extract a program from a Debian package, without installing its services or dependencies."""

from __future__ import annotations

import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from dev.host import DevError
from dev.machine.hostconfig import debian_archives

LIMIT = 120.0
"""Seconds for each step."""

KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"

# Package lists in a private folder. The machine's update hooks and extra indexes concern only its own lists.
_PRIVATE_APT = """\
Dir::Etc::SourceList "{work}/sources.list";
Dir::Etc::SourceParts "/dev/null";
Dir::State::Lists "{work}/lists";
Dir::State::status "/dev/null";
Dir::Cache "{work}";
Acquire::Languages "none";
#clear Acquire::IndexTargets::deb::DEP-11;
#clear APT::Update;
"""


def fetch(package: str, path: str, folder: Path, *, suite: str = "") -> None:
    """Put the file at `path` of the package into `folder`. Raises DevError if it is unavailable.

    The package comes from the machine's own release, or from the Debian release `suite`. Either way apt checks the
    archive's signature.
    """
    if not all(map(shutil.which, ("apt-get", "dpkg-deb"))):
        raise DevError("this is no Debian")
    work = folder / "debian"
    work.mkdir()
    try:
        for archive in download([package], work, suite=suite):
            result = _run("dpkg-deb", "--extract", str(archive), "all", cwd=work)
            if result.returncode:
                raise DevError(f"dpkg-deb: {result.stderr.strip()[-300:]}")
        (work / "all" / path).rename(folder / Path(path).name)
    except subprocess.TimeoutExpired:
        raise DevError(f"Debian's package {package} was not downloaded within {LIMIT:.0f} s") from None
    except OSError as e:
        raise DevError(f"Debian's package {package} is not as expected: {e}") from e
    finally:
        shutil.rmtree(work, ignore_errors=True)


def download(packages: Sequence[str], folder: Path, *, suite: str = "") -> list[Path]:
    """Download packages into an empty folder, and return their files."""
    apt = ["apt-get", *(["-c", str(_configure(folder, suite))] if suite else [])]
    if _run(*apt, "download", "-q", *packages, cwd=folder).returncode:
        _run(*apt, "update", "-q", cwd=folder)  # the list of packages may be old, or was never fetched
        result = _run(*apt, "download", "-q", *packages, cwd=folder)
        if result.returncode:
            raise DevError(f"apt-get download {' '.join(packages)}: {result.stderr.strip()[-300:]}")
    return sorted(folder.glob("*.deb"))


def _configure(work: Path, suite: str) -> Path:
    """Write apt settings that read `suite` from the machine's Debian mirror, and return their file."""
    mirror = debian_archives().main
    if mirror is None:
        raise DevError("apt's sources name no Debian archive")
    (work / "lists" / "partial").mkdir(parents=True)
    (work / "sources.list").write_text(f"deb [signed-by={KEYRING}] {mirror} {suite} main\n")
    settings = work / "apt.conf"
    settings.write_text(_PRIVATE_APT.format(work=work.absolute()))
    return settings


def _run(*words: str, cwd: Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        words, cwd=cwd, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=LIMIT, check=False
    )
