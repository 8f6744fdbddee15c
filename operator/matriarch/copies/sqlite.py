"""Copy a SQLite backup to a file.

The backup is unpacked and scrubbed in a file without a name, which the kernel frees even after SIGKILL. VACUUM INTO
then writes only the live rows beside the destination, and one rename replaces it.

A copy is marked by an application ID that is derived from its path. A table would be drift to migration tools.
"""

from __future__ import annotations

import contextlib
import os
import zlib
from pathlib import Path
from typing import NamedTuple

from matriarch.backup.sqlite import in_use
from matriarch.backup.sqlite.replace import replace_database
from matriarch.backup.sqlite.restore import check_counts, download, staging_file
from matriarch.backup.sqlite.scratch import scratch_database
from matriarch.common.database_url import require_file
from matriarch.common.errors import Corrupt
from matriarch.common.scratch import keeping_reserve, require_scratch
from matriarch.copies.request import NOT_COPIED, WAS_SCRUBBED, CopyRequest, NeedsConfirmation, source_error
from matriarch.copies.sqlite_provenance import read_provenance, write_provenance
from matriarch.copies.sqlite_scrub import scrub
from matriarch.copies.verification.verdict import ScrubCheck
from matriarch.sql.sqlite import database
from matriarch.sql.sqlite.reading import read_database

_JOURNAL_FORMAT, _APPLICATION_ID = 18, 68  # offsets in the file's header
_ROLLBACK_JOURNAL = b"\1\1"
_NO_ID = bytes(4)


def check_destination(path: Path, source: Path, *, is_live: bool, scrubs: bool, confirmed: bool) -> None:
    """Raise Refused or NeedsConfirmation. Unless it `is_live`, the source may be on another machine."""
    with database.translate_errors(path):
        if not path.exists():
            return
        require_file(path)
        with path.open("rb") as file:
            mark = os.pread(file.fileno(), 4, _APPLICATION_ID)
            marks = _marks(path.resolve())
        is_copy = mark in marks
        if (is_live or not is_copy) and os.access(source, os.F_OK) and path.samefile(source):
            raise source_error(str(path))
        in_use.require_unused(path.resolve())
    if is_copy and not confirmed and (objection := read_provenance(path).objection_to(read_provenance(source))):
        raise NeedsConfirmation(f"{path} {objection}")
    if mark == marks.scrubbed and not scrubs and not confirmed:
        raise NeedsConfirmation(f"{path} {WAS_SCRUBBED}")
    if is_copy or confirmed:
        return
    with contextlib.suppress(Corrupt):
        if read_database(path, database.is_empty):
            return
    raise NeedsConfirmation(f"{path} has data, {NOT_COPIED}")


def copy(request: CopyRequest, path: Path, scratch: Path | None) -> ScrubCheck | None:
    """Raises MatriarchError, leaving the destination as it was."""
    assert request.backup.body.sqlite is not None
    path = path.resolve()
    source = Path(request.backup.body.sqlite.path)
    marks = _marks(path)
    scrubs = request.scrub is not None
    check = None
    provenance = read_provenance(path).refreshed_from(read_provenance(source))
    with staging_file(path) as (staged, file):
        if request.scrub is None:
            download(request.store, request.backup, keeping_reserve(file, path.parent), request.tracker, request.stop)
        else:
            check = _write_scrubbed(request, staged, file.fileno(), scratch)
        application_id = os.pread(file.fileno(), 4, _APPLICATION_ID)
        if application_id in marks and source == path:  # a backup of this very copy
            raise source_error(str(path))
        if application_id in (_NO_ID, *_marks(source)):
            os.pwrite(file.fileno(), marks.scrubbed if scrubs else marks.plain, _APPLICATION_ID)
        else:
            request.tracker.warnings.append("The database has its own application_id, so a refresh needs --yes.")
        request.stop.check()
        check_destination(path, source, is_live=False, scrubs=scrubs, confirmed=request.confirmed)
        replace_database(path, staged, keep_old=False)
    try:
        write_provenance(path, provenance)
    except OSError as error:
        request.tracker.warnings.append(f"The source of the copy could not be recorded: {error.strerror}.")
    return check


class _Marks(NamedTuple):
    plain: bytes
    scrubbed: bytes


def _marks(path: Path) -> _Marks:
    number = zlib.crc32(b"matriarch copy " + os.fsencode(path)) | 1
    return _Marks(number.to_bytes(4), (number ^ 2).to_bytes(4))


def _write_scrubbed(request: CopyRequest, staged: Path, descriptor: int, folder: Path | None) -> ScrubCheck:
    assert request.scrub is not None
    with scratch_database(folder) as scratch:
        download(request.store, request.backup, scratch.file, request.tracker, request.stop)
        # In WAL mode, SQLite would write unscrubbed pages to a file with a name.
        journal_format = os.pread(scratch.file.fileno(), 2, _JOURNAL_FORMAT)
        os.pwrite(scratch.file.fileno(), _ROLLBACK_JOURNAL, _JOURNAL_FORMAT)
        database.interrupt_on(scratch.writer, request.stop)
        check_counts(scratch.writer, request.backup)
        check = scrub(scratch.writer, request.scrub, request.scrub_policy, request.tracker)
        request.tracker.step("Rewriting")
        pages = scratch.writer.pragma("page_count") - scratch.writer.pragma("freelist_count")
        require_scratch(staged.parent, pages * scratch.writer.pragma("page_size"))
        scratch.writer.execute("VACUUM INTO ?", (str(staged),))
    os.pwrite(descriptor, journal_format, _JOURNAL_FORMAT)
    return check
