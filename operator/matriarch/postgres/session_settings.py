"""The groups of settings that Matriarch's sessions use, and their forms as SQL and as libpq's `options`. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping

from matriarch.postgres.role_settings import assignment
from matriarch.postgres.sql import literal

TEXT_OUTPUT = {
    "DateStyle": "ISO, YMD",
    "IntervalStyle": "postgres",
    "TimeZone": "UTC",
    "extra_float_digits": "3",
    "bytea_output": "hex",
    "lc_monetary": "C",
}
"""Gives a value the same, exact text in every session. The row hashes in stored backups depend on these values."""

TEXT_INPUT = {"xmloption": "content", "array_nulls": "on", "standard_conforming_strings": "on"}
"""Reads that text back as the same value. `content` also accepts XML documents."""

NO_TIMEOUTS = {
    "statement_timeout": "0",
    "idle_in_transaction_session_timeout": "0",
    "idle_session_timeout": "0",
    "transaction_timeout": "0",
}
"""A limit that suits the application would end a long copy, or a session that only holds a lock meanwhile."""

KEEPALIVES = {"tcp_keepalives_idle": "30", "tcp_keepalives_interval": "10", "tcp_keepalives_count": "3"}
"""Makes the server release the snapshot and locks of a client that has vanished."""

RESTRICTED_KINDS = "restrict_nonsystem_relation_kind"

# The version that added each setting. RESTRICTED_KINDS is also in the later minor releases of older versions.
_ADDED_IN = {"idle_session_timeout": 14, "transaction_timeout": 17, "event_triggers": 17, RESTRICTED_KINDS: 17}


def supported(settings: Mapping[str, str], major: int = 0) -> dict[str, str]:
    """Return the settings that this version knows, by default every version. Any other would fail the login."""
    return {name: value for name, value in settings.items() if _ADDED_IN.get(name, 0) <= major}


def set_sql(settings: Mapping[str, str], *, local: bool = False) -> str:
    """Return statements that apply the settings, apart from those that the server is too old for."""
    scope = "LOCAL" if local else "SESSION"
    statements = []
    for name, value in settings.items():
        if name in _ADDED_IN:
            statements.append(
                f"SELECT pg_catalog.set_config('{name}', {literal(value)}, {local}) "
                f"WHERE pg_catalog.current_setting('{name}', true) IS NOT NULL;"
            )
        else:
            clause = assignment(f"{name}={value}")
            statements.append(f"SET {scope} {clause};")
    return "".join(statements)


def as_options(settings: Mapping[str, str]) -> str:
    """Return the settings as the value of `options` or PGOPTIONS."""
    return " ".join("-c " + re.sub(r"[\s\\]", r"\\\g<0>", f"{name}={value}") for name, value in settings.items())
