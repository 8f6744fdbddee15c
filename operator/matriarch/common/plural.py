"""Put a number before a noun in a message."""

from __future__ import annotations


def counted(number: int, noun: str, number_format: str = "", *, plural: str = "") -> str:
    """Return `1 table` or `2 tables`. A noun that does not simply add an s needs `plural`."""
    if number != 1:
        noun = plural or f"{noun}s"
    return f"{number:{number_format}} {noun}"
