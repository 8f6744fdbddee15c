"""Find PostgreSQL's programs in a version that suits a server or a backup.

The program on the PATH is the user's choice, and is used if it suits. Otherwise the usual install folders are searched,
because most packages keep the server's programs, or all but one version, off the PATH.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import subprocess
from pathlib import Path

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.postgres.install_advice import install_advice, system_names
from matriarch.postgres.version import VERSIONS

_DEBIAN_FOLDER = "/usr/lib/postgresql"
_HOMEBREW_PREFIXES = ("/opt/homebrew", "/usr/local", "/home/linuxbrew/.linuxbrew")
INSTALL_FOLDERS = (
    f"{_DEBIAN_FOLDER}/*/bin",
    "/usr/pgsql-*/bin",  # RHEL and Fedora
    "/usr/lib/postgresql[0-9]*/bin",  # SUSE
    "/usr/libexec/postgresql[0-9]*",  # Alpine
    *(f"{prefix}/opt/postgresql@*/bin" for prefix in _HOMEBREW_PREFIXES),
    "/Applications/Postgres.app/Contents/Versions/[0-9]*/bin",
    "/Library/PostgreSQL/*/bin",  # EDB's installer
    "/opt/local/lib/postgresql*/bin",  # MacPorts
    *(f"{prefix}/opt/libpq*/bin" for prefix in _HOMEBREW_PREFIXES),
    "/usr/local/pgsql/bin",  # a build from source
)
_VERSION_IN_FOLDER = re.compile(r"(\d+)(?:\.\d+)*(?:/bin)?$")

_READS_DATA_FILES = frozenset({"postgres", "pg_controldata", "pg_resetwal", "pg_waldump"})
"""These programs need the major version of the files. For all others, a later version also works."""
_SERVER_PROGRAMS = _READS_DATA_FILES | {"initdb"}


def require_tool(tool: str, major: int) -> tuple[int, int]:
    """Return the tool's version. Raises Refused (VersionUnsupported) unless it can work with PostgreSQL `major`."""
    path = find_tool(tool, major)
    version = _read_version(path, major)
    if not _is_compatible(tool, version[0], major):
        needed = "the same version" if tool in _READS_DATA_FILES else "that version or a later one"
        raise tool_error(f"{path} is version {version[0]}, but PostgreSQL {major} needs {needed}.", tool, major)
    return version


def require_temporary_server(major: int | None) -> None:
    """Raise Refused (VersionUnsupported) unless this machine can run a server that loads a dump of this version."""
    try:
        if major is None:
            find_tool("initdb")
        else:
            require_tool("initdb", major)
    except Refused as error:
        message = f"This command runs a temporary PostgreSQL server on this machine. {error}"
        raise Refused(message, reason=error.reason) from None


def find_tool(tool: str, major: int | None = None) -> str:
    """Return the path of the tool that best suits `major`. Raises Refused (VersionUnsupported) if there is none."""
    on_path = shutil.which(tool)
    if on_path and not _is_usable(Path(on_path)):
        on_path = None
    if on_path and major is None:
        return on_path

    installed = _installed_versions(tool)
    if major is not None and (suitable := [version for version in installed if _is_compatible(tool, version, major)]):
        # An image with several versions has its newest on the PATH, which is no choice of the user.
        is_overruled = major in installed and str(on_path).startswith(f"{_DEBIAN_FOLDER}/")
        if on_path is None or is_overruled or not _is_compatible(tool, _major_or_zero(on_path), major):
            return installed[min(suitable)]
    if on_path:
        return on_path
    if installed:
        return installed[max(installed)]
    raise tool_error(f"{tool} is not installed.", tool, major)


def tool_version(tool: str, major: int | None = None) -> tuple[int, int]:
    """Return the version of the tool that `find_tool` chooses, such as (17, 6). Raises Refused (VersionUnsupported)."""
    return _read_version(find_tool(tool, major), major)


def tool_error(problem: str, tool: str, major: int | None) -> Refused:
    """Return the refusal for a missing or unsuitable tool, with the command that installs it."""
    major = major or max(map(int, VERSIONS))
    advice = install_advice(system_names(), major, server=tool in _SERVER_PROGRAMS)
    return Refused(f"{problem} {advice}", reason=Reason.VERSION_UNSUPPORTED)


def _is_compatible(tool: str, version: int, major: int) -> bool:
    return version == major if tool in _READS_DATA_FILES else version >= major


def _is_usable(program: Path) -> bool:
    if not os.access(program, os.X_OK):
        return False
    if program.name != "initdb":
        return True
    # Homebrew's libpq has an initdb, but not the server that it starts.
    return any(path.with_name("postgres").exists() for path in (program, program.resolve()))


def _installed_versions(tool: str) -> dict[int, str]:
    """Return the tool's path for each major version in the install folders."""
    versions: dict[int, str] = {}
    for pattern in INSTALL_FOLDERS:
        with contextlib.suppress(OSError):
            for program in filter(_is_usable, Path("/").glob(f"{pattern.lstrip('/')}/{tool}")):
                named = _VERSION_IN_FOLDER.search(str(program.parent))
                major = int(named[1]) if named else _major_or_zero(str(program))
                versions.setdefault(major, str(program))
    return versions


def _major_or_zero(path: str) -> int:
    try:
        return _read_version(path, None)[0]
    except Refused:  # such as Debian's wrapper without any version behind it
        return 0


def _read_version(path: str, needed_major: int | None) -> tuple[int, int]:
    try:
        text = subprocess.run([path, "--version"], capture_output=True, text=True, timeout=30, check=True).stdout
    except (OSError, subprocess.SubprocessError):
        raise tool_error(f"{path} does not run.", Path(path).name, needed_major) from None
    match = re.search(r"\(PostgreSQL\) (\d+)(?:\.(\d+))?", text)
    if match is None:
        raise Refused(f"Cannot parse the version of {path}: {text.strip()[:100]}", reason=Reason.VERSION_UNSUPPORTED)
    return int(match[1]), int(match[2] or 0)
