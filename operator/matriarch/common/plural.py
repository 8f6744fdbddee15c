"""Put a number before a noun in a message."""

from __future__ import annotations


def counted(number: int, noun: str, number_format: str = "") -> str:
    """Return `1 table` or `2 tables`. The noun must form its plural with an s."""
    return f"{number:{number_format}} {noun}{'' if number == 1 else 's'}"
