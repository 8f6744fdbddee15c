"""Write the files of `matriarch init`. A file is only ever created or appended to."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from matriarch.backup.sqlite import identity_record
from matriarch.common.console import note, printable, warn
from matriarch.common.folder_owner import open_descriptor, open_file
from matriarch.common.plural import counted
from matriarch.settings.home import PRIVATE_FOLDER
from matriarch.settings.project import PROJECT_FILE, make_private_folder

_HEADER = """\
# Matriarch's settings. Commit this file, and keep secrets in .env or the environment.
# Flags and exported variables override this file, which overrides .env.
"""
_EXAMPLES = (
    """
# When `matriarch serve` backs up, in UTC, and how long it keeps those backups:
# BACKUP_SCHEDULE="0 2 * * *"
# BACKUP_RETENTION_DAYS=30
""",
    """
# Whether it also stores changes continuously, for point-in-time recovery:
# BACKUP_CONTINUOUS=true
""",
    """
# A copy off this machine, with BACKUP_S3_ACCESS_KEY and BACKUP_S3_SECRET_KEY in .env:
# BACKUP_S3_BUCKET=my-backups
# BACKUP_S3_ENDPOINT=https://s3.example.com
""",
)
_IDENTITIES = f"**/{identity_record.FOLDER}"  # Every container of an image that had one would share it.
_COPIES = ("**/*.before-restore-*", "**/.*.restoring-*")  # unencrypted, beside a SQLite file


def quote_value(text: str) -> str:
    return text if re.fullmatch(r"[-\w./:~]+", text) else '"' + re.sub(r'(["\\$])', r"\\\1", text) + '"'


def settings_text(values: Mapping[str, str]) -> str:
    lines = "".join(f"{name}={value}\n" for name, value in values.items())
    examples = [example for example in _EXAMPLES if not any(f"# {name}=" in example for name in values)]
    return _HEADER + lines + "".join(examples)


def create(path: Path, text: str, mode: int = 0o600) -> None:
    if path.parent.name == PRIVATE_FOLDER.name:
        make_private_folder(path.parent)
    with os.fdopen(open_descriptor(path, os.O_WRONLY | os.O_EXCL, mode), "w", encoding="utf-8") as file:
        file.write(text)
        file.flush()
        os.fsync(file.fileno())  # A backup must not outlive its key in a crash.
    note(printable(f"created {os.path.relpath(path) if path.is_relative_to(Path.cwd()) else path}"))


def ignore(root: Path, private: Sequence[Path]) -> None:
    """Keep these paths and the copies of a database out of Git, and out of images if the project builds any."""
    paths = (Path(os.path.relpath(path, root)) for path in private)
    inside = [path for path in paths if path.parts and path.parts[0] not in ("..", PRIVATE_FOLDER.name)]
    patterns = ["/" + re.sub(r"([*?[\\])", r"\\\1", str(path)) for path in (PRIVATE_FOLDER, *inside)]
    patterns += [*_COPIES, _IDENTITIES]
    builds_image = (root / ".dockerignore").exists() or (root / "Dockerfile").exists()
    for path in (root / ".gitignore", *([root / ".dockerignore"] if builds_image else [])):
        content = path.read_bytes() if path.exists() else b""
        if missing := [line for line in map(os.fsencode, patterns) if line not in content.splitlines()]:
            end = b"\r\n" if b"\r\n" in content else b"\n"
            with open_file(path, "ab") as file:
                file.write((end if content else b"") + end.join([b"# Matriarch's keys and data", *missing, b""]))
            note(f"added {counted(len(missing), 'pattern')} to {path.name}")


def tracked_by_git(paths: Sequence[Path]) -> set[Path]:
    """Return those of these relative paths that Git tracks. Without Git or a repository, there are none."""
    if not paths:
        return set()
    command = ["git", "--literal-pathspecs", "ls-files", "-z", "--", *map(str, paths)]
    try:
        output = subprocess.run(command, capture_output=True, timeout=10, check=True).stdout
    except (OSError, subprocess.SubprocessError):
        return set()
    return {Path(os.fsdecode(name)) for name in output.split(b"\0") if name}


def warn_unless_ignored(path: Path) -> None:
    """Warn if a file with real data could be committed."""
    if _is_ignored(path) is False:
        warn(printable(f"Git does not ignore {path}, which has real data. Add it to .gitignore."))


def warn_if_settings_are_ignored() -> None:
    """A pattern such as `*.env` also matches the project's file."""
    if _is_ignored(Path(PROJECT_FILE)):
        warn(
            f"Git ignores {PROJECT_FILE}, so a fresh clone would lack these settings. "
            f"Keep secrets out of it, and run `git add --force {PROJECT_FILE}`."
        )


def _is_ignored(path: Path) -> bool | None:
    """Return None without Git, or outside a repository, where it exits with 128."""
    command = ["git", "check-ignore", "--quiet", "--", path.name]
    try:
        code = subprocess.run(command, cwd=path.parent, capture_output=True, timeout=10, check=False).returncode
    except (OSError, subprocess.TimeoutExpired):
        return None
    return code == 0 if code in (0, 1) else None
