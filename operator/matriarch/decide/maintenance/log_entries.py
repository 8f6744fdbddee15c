"""Reduce the lines of PostgreSQL's and PgBouncer's logs to counts by SQLSTATE, role and client. Pure.

Reports are not secret, and no rule can find the values in a message that an application wrote with RAISE. So messages,
details, statements, and the names of databases and applications are never kept. The user name of a failed login can be
a password that was typed into the wrong field, so it is kept only if the role is known to exist.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any, NamedTuple

_MAX_FIELD_LENGTH = 64  # characters kept of each field of a log entry
MAX_GROUPS = 1000
UNVERIFIED = "(name withheld)"
OTHERS = "(others)"
DAMAGE = frozenset({"XX001", "XX002", "58030", "53100", "53200"})
"""Corruption, I/O errors, and a lack of space or memory."""

_AFTER_AUTHENTICATION = {"3D000", "42501", "25P03", "25P04", "40001", "57P05"}
_ROLE_EXISTS = ("Connection matched ", "Password does not match for user ", 'User "')  # how the detail of 28P01 starts
_ERROR = re.compile(r'"level": "(?:error|critical)", "logger": "postgres"')
_TEXT_ERROR = re.compile(r"\b(?:ERROR|FATAL|PANIC):  ")
_AFTER_SESSION = re.compile(r', "(?:application|queryId|detail|hint|internalQuery|context|statement)": "')
_POOLER_LOGIN = re.compile(
    r"C-\w+: [^/]*/(?P<user>.*)@\[?(?P<client>[\da-f.:]+)\]?:\d+ pooler error: "
    r"(?:(?P<password>\w+ authentication failed|no such user)|SSL required|login rejected)"
)


class Source(NamedTuple):
    sqlstate: str
    role: str
    """Empty for a process of the server."""
    client: str
    """The address, or the kind of server process."""
    is_panic: bool = False

    @property
    def is_failed_login(self) -> bool:
        return self.sqlstate.startswith("28")

    @property
    def is_security(self) -> bool:
        return self.is_failed_login or self.sqlstate == "42501"

    @property
    def is_damage(self) -> bool:
        return self.is_panic or self.sqlstate in DAMAGE


UNREADABLE = Source("", "", "")
"""An error in the text format, or one whose line is cut off or interleaved with another."""


class LogParser:
    """Remembers the roles that the log has shown to exist."""

    def __init__(self, roles: Iterable[str]) -> None:
        self._roles = set(roles)

    def parse(self, line: str) -> Source | None:
        """Return None unless the line is an error of PostgreSQL, or a login that PgBouncer refused."""
        if _ERROR.search(line):
            entry = _decode(line) or _decode(_AFTER_SESSION.split(line, 1)[0] + "}")
            return self._postgres(entry) if entry else UNREADABLE
        if "pooler error: " in line and (entry := _decode(line)).get("logger") == "pgbouncer":
            login = _POOLER_LOGIN.fullmatch(str(entry.get("message")))
            sqlstate = "28P01" if login and login["password"] else "28000"
            return Source(sqlstate, self._shown(login["user"]), login["client"][:_MAX_FIELD_LENGTH]) if login else None
        return UNREADABLE if not line.startswith("{") and _TEXT_ERROR.search(line) else None

    def _postgres(self, entry: dict[str, Any]) -> Source | None:
        sqlstate, user, client, process, detail = (
            str(entry.get(key, ""))[:_MAX_FIELD_LENGTH] for key in ("sqlstate", "user", "client", "process", "detail")
        )
        exists = (
            entry.get("severity") == "ERROR"  # Before authentication has succeeded, every error is FATAL.
            or sqlstate in _AFTER_AUTHENTICATION
            or (sqlstate == "28P01" and detail.startswith(_ROLE_EXISTS))
        )
        if exists and user and len(self._roles) < MAX_GROUPS:
            self._roles.add(user)
        role = self._shown(user) if client else ""
        source = Source(sqlstate or "00000", role, client or process, entry.get("severity") == "PANIC")
        # The agent polls servers that are starting, and the advisor plans statements that may be invalid.
        is_local = client == "[local]"
        is_own = is_local if user == "postgres" else user.startswith("matriarch_") and user != "matriarch_pooler"
        return source if not is_own or source.is_damage or (source.is_failed_login and not is_local) else None

    def _shown(self, user: str) -> str:
        return user if user in self._roles else UNVERIFIED


def _decode(line: str) -> dict[str, Any]:
    try:
        return dict(json.loads(line)) if line.startswith('{"time"') else {}
    except (ValueError, RecursionError):
        return {}


@dataclass(slots=True)
class Group:
    first: datetime
    last: datetime
    count: int = 0
    pods: set[str] = field(default_factory=set)


@dataclass(slots=True)
class LogTally:
    """The entries since a time. In a flood, new groups lose their role and client, and then their SQLSTATE."""

    since: datetime
    security_only: bool = False
    groups: dict[Source, Group] = field(default_factory=dict)
    unreadable: int = 0

    def add(self, source: Source, time: datetime, pod: str) -> None:
        if time < self.since:
            return
        if source == UNREADABLE:
            self.unreadable += 1
        elif source.is_security or not self.security_only:
            group = self.groups.setdefault(self._bounded(source), Group(time, time))
            group.first, group.last, group.count = min(group.first, time), max(group.last, time), group.count + 1
            group.pods.add(pod)

    def _bounded(self, source: Source) -> Source:
        if source not in self.groups and len(self.groups) >= MAX_GROUPS:
            source = source._replace(role=OTHERS, client=OTHERS)
        if source not in self.groups and len(self.groups) >= 2 * MAX_GROUPS and source.sqlstate not in DAMAGE:
            source = source._replace(sqlstate=OTHERS)
        return source
