"""Read `passphrase:TEXT` keys and derive key encryption keys from them with scrypt.

The salt and the cost are stored in each key slot, so the passphrase and the store are enough to restore. The format is
in docs/reference/passphrase-keys.md.
"""

from __future__ import annotations

import codecs
import functools
import secrets
import threading
import unicodedata
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Self

from cryptography.hazmat.primitives.kdf.scrypt import Scrypt

from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason

PREFIX = "passphrase:"
WEAK = "The passphrase is easy to guess for anyone who can read the backups. Use at least five random words."

_SALT_BYTES = 16
# A slot comes from the store, so it must not be able to demand more than 64 MiB or a few seconds.
_ALLOWED_N = ("16384", "32768", "65536")
_ALLOWED_P = tuple(str(p) for p in range(1, 9))
_deriving = threading.Lock()  # Concurrent derivations would multiply the memory use.


@dataclass(frozen=True, slots=True)
class Derivation:
    """The salt and cost of scrypt. The default cost is 32 MiB and about 0.3 seconds."""

    salt: bytes
    n: int = 1 << 15
    p: int = 3

    @classmethod
    def generate(cls) -> Self:
        return cls(secrets.token_bytes(_SALT_BYTES))

    @classmethod
    def from_slot(cls, slot: Mapping[str, Any]) -> Self | None:
        """Return the slot's derivation, or None if it has none or its parameters are out of bounds."""
        n = slot.get("n")
        p = slot.get("p")
        if (slot.get("kdf"), slot.get("r")) != ("scrypt", "8") or n not in _ALLOWED_N or p not in _ALLOWED_P:
            return None
        try:
            salt = bytes.fromhex(slot["salt"])
        except (KeyError, TypeError, ValueError):
            return None
        return cls(salt, int(n), int(p)) if len(salt) == _SALT_BYTES and salt.hex() == slot["salt"] else None

    def to_slot(self) -> dict[str, str]:
        return {"kdf": "scrypt", "salt": self.salt.hex(), "n": str(self.n), "r": "8", "p": str(self.p)}

    def derive(self, passphrase: str) -> bytes:
        """Return the 32-byte key. A process derives each key only once."""
        with _deriving:
            return _scrypt(self, passphrase)


@functools.lru_cache(maxsize=4096)
def _scrypt(derivation: Derivation, passphrase: str) -> bytes:
    return Scrypt(salt=derivation.salt, length=32, n=derivation.n, r=8, p=derivation.p).derive(passphrase.encode())


def read_line(content: bytes, *, origin: str) -> str | None:
    """Return the line `passphrase:TEXT` without its BOM and line ending, or None if `content` lacks the prefix.

    Raises Refused (BadKey) if the text is empty, has several lines or is not Unicode.
    """
    encoding = "utf-16" if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8-sig"
    if not content.decode(encoding, "replace").lstrip().startswith(PREFIX):
        return None
    try:
        line = content.decode(encoding).strip("\r\n")
    except UnicodeDecodeError:
        problem = "is not valid UTF-8. Save it as UTF-8"
    else:
        if text_of(line) and len(line.strip().splitlines()) == 1:
            return line
        problem = f"must be one line of text after `{PREFIX}`"
    raise Refused(f"{origin} contains a passphrase that {problem}.", reason=Reason.BAD_KEY)


def text_of(line: str) -> str:
    """Return the passphrase in a line. The way that spaces and accents were typed makes no difference."""
    return unicodedata.normalize("NFC", " ".join(line.lstrip().removeprefix(PREFIX).split()))


def spellings(line: str) -> set[bytes]:
    """Return the bytes that editors and shells commonly store for this line."""
    lines = {text + ending for text in (line, line.rstrip(), PREFIX + text_of(line)) for ending in ("", "\n", "\r\n")}
    return {text.encode(encoding) for text in lines for encoding in ("utf-8", "utf-8-sig", "utf-16")}


def is_weak(passphrase: str) -> bool:
    """Return whether a passphrase is short or repetitive. A long one that is well known is not detected."""
    return len(passphrase) < 20 or len(set(passphrase)) < 8
