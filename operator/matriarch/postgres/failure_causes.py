"""Classify the error output of PostgreSQL and its tools, which has no SQLSTATE. Pure.

Call these where that output arrives, and pass the result on as a field. They are not for Matriarch's own messages.
"""

from __future__ import annotations

import re

from matriarch.common.errors import Blame

# A short write has no error number. The last message is that of `images/postgres/matriarch_space.c`.
_FULL_DISK = re.compile(
    r"no space left on device|disk quota exceeded|wrote only \d+ of \d+ bytes|the volume has too little free space",
    re.IGNORECASE,
)
# How PostgreSQL and its tools report another lack of resources, an interruption or a lost connection.
_TRANSIENT = (
    *("out of memory", "out of shared memory", "cannot allocate"),
    *("too many open files", "input/output error", "canceling statement", "deadlock detected", "too many clients"),
    *("connection to server", "server closed the connection", "terminating connection", "no connection to the server"),
)
# How they report that a file system or a build lacks something.
_UNSUITABLE_MACHINE = (
    *("permission denied", "read-only file system", "file too large", "not permitted", "not supported"),
    *("invalid argument", "not implemented", "temporarily unavailable", "stale file handle"),
)
# Only these errors come from the data. Any other may be due to the machine's locales, libraries or build options.
_DAMAGED_DATA = (
    *("PANIC:", "checkpoint record", "invalid page", "WAL ends before"),
    *("violates check constraint", "violates foreign key constraint", "violates not-null constraint"),
    *("violates unique constraint", "could not create unique index", "could not create exclusion constraint"),
)


def shows_full_disk(output: str) -> bool:
    return _FULL_DISK.search(output) is not None


def is_transient(output: str) -> bool:
    return shows_full_disk(output) or any(text in output.lower() for text in _TRANSIENT)


def blame_for(output: str) -> Blame | None:
    """Return None if the output shows neither damaged data nor a fault of the machine."""
    if is_transient(output) or any(text in output.lower() for text in _UNSUITABLE_MACHINE):
        return "machine"
    return "data" if any(text in output for text in _DAMAGED_DATA) else None
