"""Read the text of a key in the same way, whichever byte order mark and line ending it was saved with.

Any 32 bytes are a raw key, so a file of 31 characters and a newline is one, with the newline as its last byte. A shell
drops that newline when it puts the file into a variable. Such text therefore gets its line ending back.
"""

from __future__ import annotations

import codecs

KEY_BYTES = 32


def printable_text(content: bytes) -> bytes | None:
    """Return the content as UTF-8 without a byte order mark or final line endings, or None if it is binary."""
    encoding = "utf-16" if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "utf-8-sig"
    try:
        text = content.decode(encoding).rstrip("\r\n")
    except UnicodeDecodeError:
        return None
    return text.encode() if "".join(text.split()).isprintable() else None


def raw_keys(content: bytes) -> list[bytes]:
    """Return the raw keys that this text can be, the usual one first."""
    line = printable_text(content)
    if line is None:
        return []
    return [line + ending for ending in (b"", b"\n", b"\r\n", b"\r") if len(line + ending) == KEY_BYTES]
