"""Keep the record of a SQLite copy's source outside the database, where a table would be drift to migration tools.

The record is an extended attribute of the file. On macOS, or if the file system has none, it is a hidden file.
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

from matriarch.common.folder_owner import open_file
from matriarch.copies.provenance import DatabaseIdentity, Provenance

_ATTRIBUTE = "user.matriarch.copy"


def read_provenance(path: Path) -> Provenance:
    """The file may be missing, since the source of a backup can be on another machine."""
    path = path.resolve()
    identity = DatabaseIdentity(str(path.parent), path.name)
    if hasattr(os, "getxattr"):
        with contextlib.suppress(OSError):
            return Provenance.parse(identity, os.getxattr(path, _ATTRIBUTE))
    with contextlib.suppress(OSError):
        return Provenance.parse(identity, _hidden_file(path).read_bytes())
    return Provenance(identity)


def write_provenance(path: Path, provenance: Provenance) -> None:
    """Raises OSError."""
    record = provenance.record().encode()
    _hidden_file(path).unlink(missing_ok=True)
    if hasattr(os, "setxattr"):
        with contextlib.suppress(OSError):
            os.setxattr(path, _ATTRIBUTE, record)
            return
    with open_file(_hidden_file(path), "xb") as file:
        file.write(record)


def _hidden_file(path: Path) -> Path:
    return path.with_name(f".{path.name}.matriarch-copy")
