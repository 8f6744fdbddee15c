"""Read a store's secrets. A spec only refers to them, so that it can be logged and serialized.

In a Pod, `credentials` is the folder of a mounted Secret. The command line holds its secrets in memory instead.
"""

from __future__ import annotations

import contextlib
import hashlib
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path

from matriarch.common.records import Record

ALTERNATIVE = ".alternative"
"""The suffix of a file that holds the same entry under its other name in the Secret, such as AWS_ACCESS_KEY_ID."""

_held: dict[str, Mapping[str, str]] = {}
_sources: dict[str, Callable[[], Mapping[str, str] | None]] = {}


def in_memory(files: Mapping[str, str], source: Callable[[], Mapping[str, str] | None] | None = None) -> str:
    """Return a value for a spec's `credentials` that stands for these files in this process.

    `source` returns their present content, or None if that is unknown.
    """
    reference = f"memory:{len(_held)}"
    _held[reference] = files
    if source is not None:
        _sources[reference] = source
    return reference


def reload(credentials: str) -> None:
    """Update secrets that are held in memory from their source."""
    if credentials in _sources and (files := _sources[credentials]()) is not None:
        _held[credentials] = files


def fingerprint(credentials: str, library_files: Iterable[Path]) -> bytes:
    """Return a digest of the secrets. `library_files` are those that a client library reads by itself."""
    if credentials in _held:
        return hashlib.sha256(repr(_held[credentials]).encode(errors="replace")).digest()
    digest = hashlib.sha256()
    mounted = sorted(Path(credentials).glob("*")) if credentials else []
    for file in (*mounted, *library_files):
        with contextlib.suppress(OSError):
            if file.is_file():  # A pipe can be read only once.
                digest.update(file.read_bytes())
    return digest.digest()


def read_secret(credentials: str, name: str) -> str | None:
    if credentials in _held:
        return _held[credentials].get(name)
    if not credentials:
        return None
    usual = _read(Path(credentials, name))
    return usual or _read(Path(credentials, name + ALTERNATIVE)) or usual


def _read(file: Path) -> str | None:
    try:
        return file.read_text(errors="replace")
    except (FileNotFoundError, NotADirectoryError):
        return None


class SecretEntry(Record, kw_only=True):
    """A file that an optional mount should provide, from one of `keys` in a Secret."""

    file: str
    secret: str
    keys: tuple[str, ...]


def describe_missing(credentials: str, entries: Iterable[SecretEntry]) -> str:
    """Name the Secret's keys whose files are absent or empty. Return "" if there are none."""
    missing = [entry for entry in entries if not read_secret(credentials, entry.file)]
    if not missing:
        return ""
    keys = " and no ".join(" or ".join(entry.keys) for entry in missing)
    return (
        f"Secret {missing[0].secret} does not exist, or has no {keys}. Add what is missing, or name other keys in "
        "the store's credentials."
    )
