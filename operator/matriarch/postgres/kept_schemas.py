"""Recognize the schemas in which a restore keeps the rows that it replaced. A backup records only their names."""

from __future__ import annotations

import re

_KEPT_SCHEMA = re.compile(r".*_before_[0-9a-f]{10}")


def is_kept_schema(name: str) -> bool:
    return bool(_KEPT_SCHEMA.fullmatch(name))
