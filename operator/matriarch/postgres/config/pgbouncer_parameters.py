"""Validate and translate `spec.pooler.parameters`. Pure.

PgBouncer does not start with an unknown name or an invalid value, so only the settings and forms listed here reach it.
"""

from __future__ import annotations

import difflib
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from matriarch.postgres.config.tls_parameters import CURVES


@dataclass(frozen=True, slots=True)
class ValueForm:
    pattern: str
    description: str


@dataclass(frozen=True, slots=True)
class FieldAlias:
    """A numeric field of `spec.pooler` that can also be set by PgBouncer's name. The range is in PgBouncer's unit."""

    field: str
    minimum: float = 0.1
    maximum: float = 86_400

    def parse(self, value: str) -> int | None:
        """Return the value in the field's unit, or None if it is invalid."""
        form, scale = (_SECONDS, 1000) if self.field.endswith("Milliseconds") else (_COUNT, 1)
        is_valid = re.fullmatch(form.pattern, value, re.ASCII) and self.minimum <= float(value) <= self.maximum
        return round(float(value) * scale) if is_valid else None


_ON = ("1", "on", "true", "yes")
_SWITCH = ValueForm("|".join((*_ON, "0", "off", "false", "no")), "on or off")
_COUNT = ValueForm(r"0|[1-9]\d{0,5}", "a whole number below 1000000")  # a leading 0 would mean octal
_PERIOD = ValueForm(r"[1-9]\d{0,5}", "a whole number of seconds, from 1 to 999999")
_SECONDS = ValueForm(r"\d{1,8}(\.\d{1,6})?", "a number of seconds without a unit")
_NAMES = ValueForm(r"[\w.]+( *, *[\w.]+)*", "a list of names, separated by commas")

SETTABLE = {
    "application_name_add_host": _SWITCH,
    "cancel_wait_timeout": _SECONDS,
    "client_idle_timeout": _SECONDS,
    "client_login_timeout": _SECONDS,
    "idle_transaction_timeout": _SECONDS,
    "ignore_startup_parameters": _NAMES,
    "log_connections": _SWITCH,
    "log_disconnections": _SWITCH,
    "log_pooler_errors": _SWITCH,
    "log_stats": _SWITCH,
    "max_db_connections": _COUNT,
    "max_prepared_statements": _COUNT,
    "max_user_connections": _COUNT,
    "query_timeout": _SECONDS,
    "reserve_pool_size": _COUNT,
    "reserve_pool_timeout": _SECONDS,
    "server_check_delay": _SECONDS,
    "server_fast_close": _SWITCH,
    "server_round_robin": _SWITCH,
    "stats_period": _PERIOD,
    "track_extra_parameters": _NAMES,
}
ALIASES = {
    "default_pool_size": FieldAlias("maxConnections", 1, 1000),
    "max_client_conn": FieldAlias("maxClients", 1, 50_000),
    "min_pool_size": FieldAlias("minConnections", 0, 1000),
    "query_wait_timeout": FieldAlias("acquireTimeoutMilliseconds"),
    "server_connect_timeout": FieldAlias("connectTimeoutMilliseconds"),
    "server_idle_timeout": FieldAlias("idleTimeoutMilliseconds"),
    "server_lifetime": FieldAlias("lifetimeMilliseconds"),
}
READ_AT_START = ("track_extra_parameters",)
"""A reload ignores these, so a change must replace the Pods."""

_ALWAYS_LISTED = {"ignore_startup_parameters": "extra_float_digits", "track_extra_parameters": "IntervalStyle"}
_IN_FORCE = {"client_tls_sslmode": "require", "server_tls_sslmode": "verify-full"}
_SPEC_FIELDS = {
    "client_tls_ciphers": "parameters.ssl_ciphers",
    "client_tls_ecdhcurve": "parameters.ssl_ecdh_curve",
    "client_tls_protocols": "parameters.ssl_min_protocol_version",
    "pool_mode": "pooler.poolMode",
    "server_reset_query": "pooler.resetSessions",
    "server_reset_query_always": "pooler.resetSessions",
}


def fold_into_fields(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return `spec.pooler` with aliases moved to their fields, and without parameters that repeat a value in force.

    Invalid and contradicting values stay in `parameters`, where `setting_problem()` refuses them.
    """
    folded = dict(fields)
    remaining = {}
    in_force = _IN_FORCE | {"pool_mode": fields.get("poolMode", "transaction")}
    for name, value in fields.get("parameters", {}).items():
        alias = ALIASES.get(name)
        if alias and (number := alias.parse(value)) is not None and fields.get(alias.field, number) == number:
            folded[alias.field] = number
        elif in_force.get(name) != value:
            remaining[name] = value
    return folded | {"parameters": remaining}


def setting_problem(name: str, value: str) -> str | None:
    """Return why a setting that `fold_into_fields()` left is refused, or None if it is valid."""
    if form := SETTABLE.get(name):
        is_valid = re.fullmatch(form.pattern, value, re.ASCII | re.IGNORECASE)
        return None if is_valid else f"{name} must be {form.description}, not {value!r}"
    if alias := ALIASES.get(name):
        if alias.parse(value) is None:
            return f"{name} must be a number from {alias.minimum} to {alias.maximum}, not {value!r}"
        return f"{name} contradicts spec.pooler.{alias.field}: remove one of them"
    if name in _IN_FORCE:
        return f"{name} is managed by Matriarch: remove it, or set it to {_IN_FORCE[name]}"
    if name in _SPEC_FIELDS:
        return f"{name} is managed by Matriarch: set spec.{_SPEC_FIELDS[name]} instead"
    close = difflib.get_close_matches(name, [*SETTABLE, *ALIASES], n=1, cutoff=0.85)
    hint = f"did you mean {close[0]}?" if close else "kubectl explain dbc.spec.pooler.parameters lists those that are"
    return f"{name} is not a supported setting: {hint}"


def ini_values(parameters: Mapping[str, str]) -> dict[str, str]:
    """Return the valid settings as pgbouncer.ini spells them."""
    valid = {name: value for name, value in sorted(parameters.items()) if setting_problem(name, value) is None}
    switches = {name: str(int(value.lower() in _ON)) for name, value in valid.items() if SETTABLE[name] is _SWITCH}
    lists = {name: f"{first},{valid[name]}" for name, first in _ALWAYS_LISTED.items() if name in valid}
    return valid | switches | lists


def client_tls(postgresql: Mapping[str, str]) -> dict[str, str]:
    """Return the settings that hold the pooler's clients to PostgreSQL's TLS parameters, as far as PgBouncer can."""
    settings = {}
    if postgresql.get("ssl_min_protocol_version", "").lower() == "tlsv1.3":
        settings["client_tls_protocols"] = "tlsv1.3"
    if ciphers := postgresql.get("ssl_ciphers"):
        settings["client_tls_ciphers"] = ciphers
    if (curve := postgresql.get("ssl_groups") or postgresql.get("ssl_ecdh_curve", "")) in CURVES:
        settings["client_tls_ecdhcurve"] = curve
    return settings
