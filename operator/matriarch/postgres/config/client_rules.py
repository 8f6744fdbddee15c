"""Check the pg_hba.conf lines of `spec.pgHba`. Pure.

PostgreSQL does not start with a line that it cannot parse, so only a subset of the syntax is accepted, and each line is
written again from its parsed fields. The subset has no includes, regular expressions or continuation lines.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable
from contextlib import suppress

TYPES = ("host", "hostssl", "hostnossl")
METHODS = ("scram-sha-256", "md5", "cert", "reject")
_CLIENT_CERTIFICATE = "clientcert=verify-full"  # `verify-ca` would accept the pooler's certificate for every client

_FIELD = re.compile(r'(?:"[^"]*"|, *|[^ ",#])+')
_NAME = r'(?:"[^"]+"|[^ ",#]+)'
_HOST_NAME = re.compile(r"\.?([a-z0-9-]+\.)*[a-z][a-z0-9-]*", re.IGNORECASE)  # includes all, samehost and samenet


def normalize_rules(lines: Iterable[str]) -> tuple[str, ...]:
    """Return the rules without comments and blank lines. Raise ValueError, with the line's number, for a bad one."""
    rules = []
    for number, line in enumerate(lines, 1):
        try:
            if fields := _split(line):
                rules.append(_normalize(fields))
        except ValueError as error:
            raise ValueError(f"line {number}: {error}") from None
    return tuple(rules)


def named_users(lines: Iterable[str]) -> set[str]:
    """Return the entries in the user field of all valid rules, without quotes."""
    users = set()
    for line in lines:
        with suppress(ValueError):
            users |= {name.strip('"') for rule in normalize_rules([line]) for name in _names(_split(rule)[2])}
    return users


def _split(line: str) -> list[str]:
    rest = line.replace("\t", " ").strip(" ")
    if not rest.isprintable() or "\\" in rest:
        raise ValueError("it has a line break, a backslash or a control character; write one rule per list item")
    fields = []
    while match := _FIELD.match(rest):
        fields.append(match[0])
        rest = rest[match.end() :].lstrip(" ")
    if rest and not rest.startswith("#"):
        raise ValueError("a double quote is not closed")
    return fields


def _normalize(fields: list[str]) -> str:
    if fields[0] not in TYPES:
        raise ValueError(f"{fields[0]} is not allowed; begin with one of {', '.join(TYPES)}")
    if len(fields) < 5:
        raise ValueError("it is incomplete; write TYPE DATABASE USER ADDRESS METHOD")
    kind, databases, users, address, *rest = fields
    if len(rest) > 1 and re.fullmatch(r"[0-9.]+", rest[0]):
        address = f"{address}/{rest.pop(0)}"  # an IPv4 netmask in a field of its own
    method, *options = rest
    if method not in METHODS:
        raise ValueError(f"the method {method} is not allowed; use one of {', '.join(METHODS)}")
    if options not in ([], [_CLIENT_CERTIFICATE]):
        raise ValueError(f"the only option allowed after the method is {_CLIENT_CERTIFICATE}")
    if kind != "hostssl" and (options or method == "cert"):
        raise ValueError("client certificates need TLS; begin the line with hostssl")
    database_names = _names(databases)
    user_names = _names(users)
    if "replication" in database_names:
        raise ValueError("physical replication is reserved; for logical replication, name the database")
    for user in (name.strip('"') for name in user_names):
        if user == "postgres" or user.startswith("matriarch_"):
            raise ValueError(f"the operator's own rules decide for the role {user}; remove it")
    return " ".join((kind, ",".join(database_names), ",".join(user_names), _address(address), method, *options))


def _names(field: str) -> list[str]:
    if not re.fullmatch(f"{_NAME}(, *{_NAME})*", field):
        raise ValueError(f"{field} is not a list of names separated by commas")
    names: list[str] = re.findall(_NAME, field)
    for name in names:
        if name.lstrip('"').startswith(("@", "/")):
            raise ValueError(f"{name} is a file or a regular expression; list the names, or use +ROLE")
    return names


def _address(field: str) -> str:
    if _HOST_NAME.fullmatch(field):
        return field
    problem = f"{field} is not a network or host name; write it as 10.0.0.0/8, 10.1.2.3/32 or all"
    if "/" not in field or "%" in field:
        raise ValueError(problem)
    try:
        return str(ipaddress.ip_network(field, strict=False))
    except ValueError:
        raise ValueError(problem) from None
