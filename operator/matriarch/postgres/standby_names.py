"""Render and parse `synchronous_standby_names`, which determines when PostgreSQL acknowledges a commit. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass

from matriarch.common.errors import Refused
from matriarch.postgres.sql import quote

# No member can match this name, because voters' application names end in a hexadecimal incarnation. Every commit
# therefore waits, which is correct for a cluster that requires voters and has none.
UNSATISFIABLE = "ANY 1 (nobody)"

_VALUE = re.compile(r"ANY\s+(\d+)\s*\((.*)\)", re.IGNORECASE | re.DOTALL)
_NAME = re.compile(r'\s*(?:"((?:[^"]|"")+)"|([A-Za-z_][A-Za-z0-9_$]*))\s*(?:,|$)')


@dataclass(frozen=True, slots=True)
class Quorum:
    """A commit is acknowledged once `k` of `names` have flushed it. With k = 0, commits wait for no standby."""

    k: int = 0
    names: frozenset[str] = frozenset()


def render_names(k: int, names: Iterable[str]) -> str:
    """Return the setting for `k` of `names`. It is empty for k = 0, and otherwise `UNSATISFIABLE` without names.

    Names are quoted because they contain hyphens, and sorted so that equal quorums have equal text. Raise Refused if
    `k` is out of range.
    """
    voters = sorted(set(names))
    if k == 0:
        return ""
    if not voters:
        return UNSATISFIABLE
    if not 0 < k <= len(voters):
        msg = f"{k} of {len(voters)} voters can never acknowledge a commit; choose a number from 1 to {len(voters)}"
        raise Refused(msg, reason="InvalidQuorum")
    name_list = ", ".join(quote(name) for name in voters)
    return f"ANY {k} ({name_list})"


def parse_names(value: str) -> Quorum:
    """Parse the setting. Raise ValueError for any form that the agent does not write."""
    if not value.strip():
        return Quorum()
    match = _VALUE.fullmatch(value.strip())
    if match is None:
        msg = f"not a quorum: {value!r}"
        raise ValueError(msg)
    names: set[str] = set()
    rest = match[2]
    while rest:
        name = _NAME.match(rest)
        if name is None:
            msg = f"not a quorum: {value!r}"
            raise ValueError(msg)
        names.add(name[1].replace('""', '"') if name[1] else name[2])
        rest = rest[name.end() :]
    names.discard("nobody")
    return Quorum(int(match[1]), frozenset(names))


def combine_quorums(first: str, second: str) -> str:
    """Return a setting that acknowledges a commit only if both `first` and `second` would.

    Raise ValueError as `parse_names` does.
    """
    a = parse_names(first)
    b = parse_names(second)
    if not a.k or not b.k:
        return first if a.k else second
    names = a.names & b.names
    k = max(a.k, b.k)
    return render_names(k, names) if len(names) >= k else UNSATISFIABLE
