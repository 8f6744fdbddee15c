"""Read the file of `matriarch serve --token-file`. No message quotes its content."""

from __future__ import annotations

import stat
import time
from pathlib import Path

from matriarch.common.console import warn
from matriarch.common.errors import Refused
from matriarch.common.text_files import decode_utf8
from matriarch.settings.project import read_file
from matriarch.settings.variables import bad_value
from matriarch.web.callers import bearer

MAX_LENGTH = 4096  # The server refuses header lines of more than 8 KiB.
MAX_AGE = 1.0  # seconds
_CONTAINER_SECRETS = Path("/run/secrets")  # Docker mounts them readable for all, since the container has one user.
_CREATE = "Create one with `(umask 077; openssl rand -hex 32 > FILE)`."


class TokenFile:
    """Follows the file, so that a leaked token can be replaced or withdrawn without a restart."""

    def __init__(self, path: Path) -> None:
        """Raises Refused."""
        self._path = path
        self._token: str | None = read_token(path)
        self._read_at = time.monotonic()
        self._can_change = path.is_file()  # A pipe can be read only once.

    def current(self) -> str | None:
        """Return None while the file has no token."""
        if self._can_change and time.monotonic() - self._read_at > MAX_AGE:
            self._read_at = time.monotonic()
            try:
                self._token = _read(self._path)
            except Refused as error:
                if self._token is not None:
                    warn(f"No token is accepted now. {error}")
                self._token = None
        return self._token


def read_token(path: Path) -> str:
    """Raises Refused."""
    token = _read(path)
    if _is_public(path):  # No refusal: a container's secrets are mounted like this, and it has no other users.
        warn(f"Every user of this machine can read the token file {path}. Run `chmod o-r` on it.")
    return token


def _read(path: Path) -> str:
    try:
        content = read_file(path)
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
    return token


def _is_public(path: Path) -> bool:
    if path.is_relative_to(_CONTAINER_SECRETS) or not path.stat().st_mode & stat.S_IROTH:
        return False
    return all(folder.stat().st_mode & stat.S_IXOTH for folder in path.resolve().parents)
