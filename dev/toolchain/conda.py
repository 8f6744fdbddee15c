"""Download prebuilt programs from conda-forge with micromamba, which saves ten minutes of compiling.

Each file is pinned by its SHA-256. If a file is missing or differs, the caller compiles the program instead.
"""

from __future__ import annotations

import hashlib
import os
import platform
import shutil
import subprocess
import threading
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from dev.host import CACHE, DevError, lock

LIMIT = 300.0
"""Download timeout in seconds. Beyond it, compiling is faster."""
_ONE_DOWNLOAD = threading.Lock()


@dataclass(frozen=True, slots=True)
class PinnedPrograms:
    """`packages`: with version and build, for Linux on x86-64. `files`: names in `bin` and their SHA-256."""

    packages: tuple[str, ...]
    files: Mapping[str, str] = field(default_factory=dict)


KUBERNETES = PinnedPrograms(
    tuple(f"kubernetes-{part}=1.34.3=h6950dcc_0" for part in ("server", "node", "client")),
    {
        "kube-apiserver": "05062aeefc3ba1cd7cf8cbd5c8a69f03655f3b034c35a61f3e2fddc20993e5bb",
        "kube-controller-manager": "ad5d27036dbfc02ba7b512ff7e3b924e38702a2366ca0dc2628de195ef8d77d9",
        "kube-scheduler": "2a1ceda5d5bb23ff2c63c7a0fbd955bb5d4efa7446a0bf7170fbd07db63d86fa",
        "kubelet": "2ad870ad8534b0060053fae12b24bd7983ca093ab445e1f8effb52b5cf0690d7",
        "kube-proxy": "0ce1b5dd2ecfbd9f83086f74545a3d4289d636254c23969f3ca88b5b7fe48558",
        "kubectl": "2b517868691cbf8eb1d628969c6233f8d82ea30397e9ccac92d5cf680e8ea83a",
    },
)
HELM = PinnedPrograms(
    ("kubernetes-helm=3.19.0=h519d9b9_0",),
    {"helm": "b39f2235d3b0d09db7252269044796d8d0400655b23808538688261e46671eb7"},
)
COREDNS = PinnedPrograms(
    ("coredns=1.8.4=ha8f183a_0",),  # the first release that reads EndpointSlices of discovery.k8s.io/v1
    {"coredns": "c14c6f4a6aeabacd6fd5e4c29fd0047b008a87aa81bab68f952d202e0ba04ea7"},
)
GARAGE = PinnedPrograms(
    ("garage=2.2.0=he16cf4b_0",),
    {"garage": "4998866a20d29a10003544bf564917b01327928a7dc05704e19ec22cc09a06e2"},
)
SEAWEEDFS = PinnedPrograms(
    ("seaweedfs=4.18=hfc2019e_0",),
    {"weed": "a2493e2560472d9ff5db5b1f46f6ce1ebbd3ac6fd9341a4e541b5da903ca4817"},
)


def is_supported() -> bool:
    """Return whether the pinned packages run on this machine."""
    return shutil.which("micromamba") is not None and (platform.system(), platform.machine()) == ("Linux", "x86_64")


def fetch(ready: PinnedPrograms, folder: Path) -> None:
    """Download the pinned files into `folder`. Raises DevError if they are unavailable."""
    work = folder / "conda"  # includes the package cache, which is not reused
    prefix = work / "env"
    try:
        # Parsing the channel's index takes longer than a download, so all downloads share it, one at a time.
        with _ONE_DOWNLOAD, lock(CACHE / "conda-index.lock"):
            (CACHE / "conda-index").mkdir(exist_ok=True)
            (work / "pkgs").mkdir(parents=True)
            (work / "pkgs/cache").symlink_to(CACHE / "conda-index")
            _create(ready.packages, work, prefix)
        for name, expected in ready.files.items():
            _check_digest(prefix / "bin" / name, expected)
            (prefix / "bin" / name).rename(folder / name)
    except OSError as e:
        raise DevError(f"conda-forge's packages are not as expected: {e}") from e
    finally:
        shutil.rmtree(work, ignore_errors=True)


def _create(packages: Iterable[str], root: Path, prefix: Path) -> None:
    command = ["micromamba", "create", "--yes", "--quiet", "--root-prefix", str(root), "--prefix", str(prefix)]
    command += ["--channel", "conda-forge", "--override-channels", "--no-deps", *packages]
    environment = {**os.environ, "CONDA_PKGS_DIRS": str(root / "pkgs")}
    try:
        result = subprocess.run(
            command,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=LIMIT,
            check=False,
            env=environment,
        )
    except subprocess.TimeoutExpired:
        raise DevError(f"conda-forge did not answer within {LIMIT:.0f} s") from None
    if result.returncode:
        raise DevError(f"micromamba: {(result.stderr or result.stdout).strip()[-300:]}")


def _check_digest(path: Path, expected: str) -> None:
    with path.open("rb") as file:
        actual = hashlib.file_digest(file, "sha256").hexdigest()
    if actual != expected:
        raise DevError(f"{path.name} from conda-forge has SHA-256 {actual}, and {expected} was expected")
