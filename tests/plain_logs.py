"""Find Python objects in text that users read, such as the operator's log."""

from __future__ import annotations

import re
from collections.abc import Iterable

_PYTHON_OBJECT = re.compile(
    r"""
    \b[A-Z]+[a-z]\w*\((\)|\w+=|['"])    # a dataclass or an exception: KeepPasswords(), Ref(kind=, OSError('
    | \['[^']*'[\],]                      # a list of strings
    | \('[^']*',[ )]                     # a tuple
    | \{'[^']*'[:,}]                     # a dictionary or a set
    | <[\w.]+(:\s|\sobject\sat\s)        # an enum, or an object without a repr
    | \b(frozenset|datetime\.\w+)\(
    """,
    re.VERBOSE,
)


def with_python_objects(lines: Iterable[str]) -> list[str]:
    return [line for line in lines if _PYTHON_OBJECT.search(line)]
