"""Compare the servers' own settings that change the results of the application's statements."""

from __future__ import annotations

import re

from matriarch.online_import.model import Finding
from matriarch.online_import.side import Side
from matriarch.postgres.role_settings import assignment
from matriarch.postgres.sql import quote
from matriarch.sql.application import (
    login_defaults,
)

_COMPARED = (
    "TimeZone", "DateStyle", "IntervalStyle", "search_path", "default_text_search_config", "bytea_output",
    "default_transaction_isolation", "standard_conforming_strings",
)  # fmt: skip
_UTC = re.compile(r"^(Etc/)?(UTC|GMT)$")


async def check_server_settings(source: Side, target: Side) -> list[Finding]:
    """The settings of a database or a role are copied, but those of the server are not."""
    on_target = {name: value for name, value, _ in await login_defaults(target.session, _COMPARED)}
    return [
        Finding(
            "consent",
            "ServerSettings",
            f"The default of {name} changes from {value} to {on_target[name]}.",
            f"To keep it, run on the target: ALTER DATABASE {quote(target.database)} SET "
            f"{assignment(f'{name}={value}')};",
        )
        for name, value, is_server_wide in await login_defaults(source.session, _COMPARED)
        if is_server_wide and _UTC.sub("UTC", value) != _UTC.sub("UTC", on_target[name])
    ]
