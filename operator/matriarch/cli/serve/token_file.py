"""Read the file of `matriarch serve --token-file`. No message quotes its content."""

from __future__ import annotations

import stat
from pathlib import Path

from matriarch.common.console import warn
from matriarch.common.text_files import decode_utf8
from matriarch.settings.project import read_file
from matriarch.settings.variables import bad_value
from matriarch.web.callers import bearer

MAX_LENGTH = 4096  # The server refuses header lines of more than 8 KiB.
_CREATE = "Create one with `(umask 077; openssl rand -hex 32 > FILE)`."


def read_token(path: Path) -> str:
    """Raises Refused."""
    try:
        content = read_file(path)
        is_public = _is_public(path)
    except OSError as error:
        raise bad_value(f"Cannot read the token file {path}: {error.strerror}. {_CREATE}") from None
    token = decode_utf8(content, path).strip()
    if not token:
        raise bad_value(f"The token file {path} is empty. {_CREATE}")
    if len(token) > MAX_LENGTH or not token.isascii() or bearer(f"Bearer {token}") != token:
        raise bad_value(
            f"The token file {path} must have one line of at most {MAX_LENGTH} letters, digits and -._~+/, which may "
            f"end in =. {_CREATE}"
        )
    if is_public:  # No refusal: a container's secrets are mounted like this, and it has no other users.
        warn(f"Every user of this machine can read the token file {path}. Run `chmod o-r` on it.")
    return token


def _is_public(path: Path) -> bool:
    if not path.stat().st_mode & stat.S_IROTH:
        return False
    return all(folder.stat().st_mode & stat.S_IXOTH for folder in path.resolve().parents)
