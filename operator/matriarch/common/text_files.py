"""Decode the settings and SQL that users save."""

from __future__ import annotations

from matriarch.common.errors import Refused


def decode_utf8(content: bytes, file: object, *, reason: str = "BadValue") -> str:
    """Return the text without a byte order mark. Raises Refused with the name of the `file`."""
    try:
        text = content.decode("utf-8-sig")
    except UnicodeDecodeError:
        text = None
    if text is None or "\0" in text:  # UTF-16 without a byte order mark is valid UTF-8 with NUL characters.
        raise Refused(f"{file} is not UTF-8 text. Save it as UTF-8.", reason=reason)
    return text
