"""The Go programs that the development environment runs, built once from Go modules and kept in the cache.

    python -m dev.programs [NAME...]     build what is missing (all that a cluster and the product need; --tests: all)

| program | what | pinned by |
|---|---|---|
| kubebox | etcd, kube-apiserver, controller-manager, scheduler, kubelet, kube-proxy, kubectl | dev/go/kubebox/go.sum |
| pause | the process that holds a pod's namespaces | its source |
| coredns | the cluster's DNS server | dev/go/coredns/go.sum |
| versitygw | a real S3 server on a folder, for tests | its version |
| weed | SeaweedFS, the demo's S3 server; never compiled | dev/toolchain/conda.py |
| garage | an S3 server without conditional writes, for tests; never compiled | dev/toolchain/conda.py |
| fake-gcs-server | an emulator of Google Cloud Storage on a folder | its version |
| helm | the chart's tool | its version |
| kstatus | how Flux and Helm judge a resource, for tests | dev/go/kstatus/go.sum |
| promtool | Prometheus's rule engine, for tests of the alerts | its version |
| prometheus | the server, for end-to-end tests of the alerts and dashboards | its version |
| litestream | continuous shipping of SQLite databases, for its tests and the benchmark | its version |
| goose | a migration tool, for the differential tests of migrations | its version |

Packaged builds are preferred, and every program is compiled if its package is unavailable. With micromamba, Kubernetes,
CoreDNS and Helm come from conda-forge (`dev/toolchain/conda.py`); kubebox is then a script that calls the component by
its name. With apt, etcd, promtool and prometheus come from Debian (`dev/toolchain/debian.py`).

A program's file name in the cache holds a hash of what it is made of: a change builds a new file beside the old one,
and files are renamed into place when complete. `bin/NAME` is a link to the newest, and `bin/kubectl` calls kubebox's.
"""

from __future__ import annotations

import argparse
import hashlib
import os
import shlex
import shutil
import subprocess
import sys
import threading
from collections.abc import Iterable
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from dev.host import CACHE, PROJECT, DevError, MissingPrerequisiteError, lock, run, run_parallel, say
from dev.toolchain import conda, debian, gotoolchain

BIN = CACHE / "bin"
KUBERNETES = "1.34.4"
LITESTREAM = "0.5.18"
_STAMPS = " ".join(
    f"-X {package}.gitVersion=v{KUBERNETES} -X {package}.gitMajor=1 -X {package}.gitMinor={KUBERNETES.split('.')[1]}"
    for package in ("k8s.io/component-base/version", "k8s.io/client-go/pkg/version")
)


@dataclass(frozen=True, slots=True)
class Program:
    """A program built from a project folder or a versioned module. `takes` is the build time shown to the user."""

    name: str
    takes: str
    folder: Path | None = None
    module: str = ""
    version: str = ""
    ldflags: str = "-s -w"
    tags: str = ""
    tests: bool = False  # only for tests or the demo
    ready: conda.PinnedPrograms | None = None
    companion: Program | None = None  # a component that `ready` lacks
    package: str = ""  # the Debian package that contains it
    suite: str = ""  # the Debian release to take the package from; default: the machine's
    unoptimized: tuple[str, ...] = ()  # patterns of Go packages to compile without optimization, which is faster

    def key(self) -> str:
        """Return a hash of all build inputs, as 12 hex digits."""
        sources = [f"{p.name}\0{p.read_text()}" for p in sorted(self.folder.iterdir())] if self.folder else []
        tags = [self.tags] if self.tags else []  # omitted if empty, which keeps the keys of untagged programs stable
        ready = [repr(self.ready)] if self.ready else []
        if self.companion:
            ready += [self.companion.key(), self.companion.package, self.companion.suite]
        return digest(repr((self.name, self.module, self.version, self.ldflags)), *tags, *ready, *sources)

    @property
    def path(self) -> Path:
        """The path of the built program, which may not exist yet."""
        return BIN / f"{self.name}-{self.key()}"


def digest(*parts: str) -> str:
    """12 hex digits over texts in their order."""
    hasher = hashlib.sha256()
    for part in parts:
        raw = part.encode()
        hasher.update(f"{len(raw)}:".encode() + raw)
    return hasher.hexdigest()[:12]


GO = PROJECT / "dev" / "go"
_PROMETHEUS = "github.com/prometheus/prometheus"

ETCD = Program("etcd", "1 min", folder=GO / "etcd", package="etcd-server", suite="trixie")
"""For conda-forge's Kubernetes, which needs etcd 3.5 or later. conda-forge and Debian 12 have only 3.4."""

# Neither Debian nor conda-forge packages versitygw. MinIO and SeaweedFS cannot replace it, because tests read and
# change objects as plain files. Much of its code is clients of other services, which never run here.
_VERSITYGW_UNUSED = (
    "github.com/Azure...",
    "github.com/DataDog/...",
    "github.com/andybalholm/brotli/...",
    "github.com/aws/aws-sdk-go-v2/service/...",
    "github.com/go-ldap/...",
    "github.com/hashicorp/...",
    "github.com/nats-io/...",
    "github.com/rabbitmq/...",
    "github.com/segmentio/...",
    "github.com/versity/versitygw/tests/...",
)
# Litestream's clients of stores that Matriarch does not use. What the benchmark measures stays optimized.
_LITESTREAM_UNUSED = (
    "github.com/Azure...",
    "github.com/aliyun/...",
    "github.com/envoyproxy/...",
    "github.com/mark3labs/...",
    "github.com/nats-io/...",
)
PROGRAMS = {
    p.name: p
    for p in (
        Program(
            "kubebox",
            "6-10 min",
            folder=GO / "kubebox",
            ldflags=f"-s -w {_STAMPS}",
            ready=conda.KUBERNETES,
            companion=ETCD,
        ),
        Program("pause", "seconds", folder=GO / "pause"),
        Program("coredns", "1 min", folder=GO / "coredns", ready=conda.COREDNS),
        Program(
            "versitygw",
            "2 min",
            module="github.com/versity/versitygw/cmd/versitygw",
            version="v1.8.0",
            tests=True,
            unoptimized=_VERSITYGW_UNUSED,
        ),
        Program("garage", "seconds", ready=conda.GARAGE, tests=True),
        Program("weed", "seconds", ready=conda.SEAWEEDFS, tests=True),
        Program("fake-gcs-server", "2 min", module="github.com/fsouza/fake-gcs-server", version="v1.56.1", tests=True),
        Program("kstatus", "1 min", folder=GO / "kstatus", tests=True),
        Program("helm", "3 min", module="helm.sh/helm/v3/cmd/helm", version="v3.22.0", ready=conda.HELM),
        # The tag leaves out the clients of all the clouds in which Prometheus can look for targets.
        Program(
            "promtool",
            "4-6 min",
            module=f"{_PROMETHEUS}/cmd/promtool",
            version="v0.316.0",
            tags="remove_all_sd",
            tests=True,
            package="prometheus",
        ),
        Program(
            "prometheus",
            "4-6 min",
            module=f"{_PROMETHEUS}/cmd/prometheus",
            version="v0.316.0",
            tags="remove_all_sd",
            tests=True,
            package="prometheus",
        ),
        # conda-forge has only 0.5.10, whose SQLite can corrupt a database when it resets the WAL.
        Program(
            "litestream",
            "4-6 min",
            module="github.com/benbjohnson/litestream/cmd/litestream",
            version=f"v{LITESTREAM}",
            ldflags=f"-s -w -X main.Version={LITESTREAM}",
            tests=True,
            unoptimized=_LITESTREAM_UNUSED,
        ),
        # The tags leave only the drivers for PostgreSQL and SQLite.
        Program(
            "goose",
            "1-2 min",
            module="github.com/pressly/goose/v3/cmd/goose",
            version="v3.30.2",
            tags="no_azuresql,no_clickhouse,no_libsql,no_mssql,no_mysql,no_vertica,no_ydb",
            tests=True,
            unoptimized=("modernc.org/...", "github.com/jackc/..."),
        ),
    )
}

DEFAULT = tuple(program.name for program in PROGRAMS.values() if not program.tests)
"""The programs that a cluster needs."""

_COMPILER = threading.Lock()


def ensure(name: str) -> Path:
    """Return the path of a program, building it if necessary."""
    program = PROGRAMS[name]
    if not program.path.exists():
        with lock(CACHE / f"program-{name}.lock"):
            if not program.path.exists():
                _build(program)
    return program.path


def ensure_all(names: Iterable[str]) -> None:
    """Download or compile the missing programs in parallel."""
    run_parallel(*(partial(ensure, name) for name in dict.fromkeys(names)))
    if (BIN / "kubebox").exists():
        _write_kubectl()


def _build(program: Program) -> None:
    BIN.mkdir(parents=True, exist_ok=True)
    staging = BIN / f".{program.name}.{os.getpid()}"
    shutil.rmtree(staging, ignore_errors=True)
    staging.mkdir()
    try:
        _fetch_or_compile(program, staging)
        (staging / program.name).rename(program.path)
    finally:
        shutil.rmtree(staging, ignore_errors=True)
    link = BIN / f".{program.name}.link"
    link.unlink(missing_ok=True)
    link.symlink_to(program.path.name)
    link.rename(BIN / program.name)


def _fetch_or_compile(program: Program, staging: Path) -> None:
    if _fetched(program, staging):
        return
    if not (program.folder or program.module):
        raise MissingPrerequisiteError(f"{program.name} comes only from conda-forge, through micromamba", "micromamba")
    # One at a time: a Go build uses every core, and the next one reuses its compiled packages.
    with _COMPILER, lock(CACHE / "programs.lock"):
        _compile(program, staging)


def _fetched(program: Program, staging: Path) -> bool:
    """Try to download a prebuilt program, and return whether that succeeded."""
    if program.package:
        say(f"fetching {program.name} from Debian")
        try:
            debian.fetch(program.package, f"usr/bin/{program.name}", staging, suite=program.suite)
            run(staging / program.name, "--version", timeout=60)  # it may need a newer C library than the machine has
            return True
        except DevError as e:
            (staging / program.name).unlink(missing_ok=True)
            say(f"{program.name} is not available prebuilt: {e}")
    if program.ready is None or not conda.is_supported():
        return False
    say(f"fetching {program.name} from conda-forge")
    try:
        conda.fetch(program.ready, staging)
    except DevError as e:
        say(f"{program.name} is not available prebuilt: {e}")
        return False
    if program.companion:
        _fetch_or_compile(program.companion, staging)
        _join(program, staging)
    return True


def _join(kubebox: Program, staging: Path) -> None:
    """Install the components, then write the script that dispatches to them and marks the build as complete."""
    parts = BIN / f"{kubebox.path.name}.parts"
    shutil.rmtree(parts, ignore_errors=True)
    parts.mkdir()
    for file in sorted(staging.iterdir()):
        file.rename(parts / file.name)
    script = staging / kubebox.name
    script.write_text(f'#!/bin/sh\ncomponent=$1\nshift\nexec {shlex.quote(str(parts))}/"$component" "$@"\n')
    script.chmod(0o755)


def _compile(program: Program, staging: Path) -> None:
    """Compile the program into `staging`."""
    gotoolchain.put_on_path()
    say(f"building {program.name} ({program.takes}, once)")
    # The result must not depend on the caller's Go settings, and runs in containers that have no C library.
    env = {
        **os.environ,
        "CGO_ENABLED": "0",
        "GOBIN": str(staging),
        "GOFLAGS": "-buildvcs=false -mod=mod",
        "GOGC": "400",  # compiler processes are short-lived, so trade memory for speed
        "GOTOOLCHAIN": "auto",
    }
    log = CACHE / "logs" / f"program-{program.name}.log"
    log.parent.mkdir(parents=True, exist_ok=True)
    if program.folder:
        env["GOFLAGS"] = "-buildvcs=false -mod=readonly"
        command = ["go", "build", "-o", str(staging / program.name), "."]
        cwd = program.folder
    else:
        command = ["go", "install", f"{program.module}@{program.version}"]
        cwd = staging
    # Skip the DWARF data that `-s` would strip anyway, which saves a sixth of the time.
    flags = ["-ldflags", program.ldflags, "-gcflags", "all=-dwarf=false", "-tags", program.tags]
    command[2:2] = [*flags, *(f"-gcflags={pattern}=-dwarf=false -N -l" for pattern in program.unoptimized)]
    with log.open("w") as f:
        result = subprocess.run(
            command, cwd=cwd, env=env, stdout=f, stderr=f, stdin=subprocess.DEVNULL, timeout=3600, check=False
        )
    if result.returncode:
        last = "\n".join(log.read_text(errors="replace").splitlines()[-15:])
        raise DevError(f"building {program.name} failed (the full log is {log}):\n{last}")


def _write_kubectl() -> None:
    """Write a `kubectl` wrapper around kubebox, for the user's shell."""
    staging = BIN / f".kubectl.{os.getpid()}"
    staging.write_text(f'#!/bin/sh\nexec {shlex.quote(str(BIN / "kubebox"))} kubectl "$@"\n')
    staging.chmod(0o755)
    staging.rename(BIN / "kubectl")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("name", nargs="*", help=f"of: {', '.join(PROGRAMS)}")
    parser.add_argument("--tests", action="store_true", help="also those that only tests use")
    args = parser.parse_args()
    unknown = [n for n in args.name if n not in PROGRAMS]
    if unknown:
        parser.error(f"unknown program {', '.join(unknown)}; there are {', '.join(PROGRAMS)}")
    names = args.name or (PROGRAMS if args.tests else DEFAULT)
    try:
        ensure_all(names)
    except DevError as e:
        sys.exit(f"programs: {e}")
    for name in names:
        print(PROGRAMS[name].path)
