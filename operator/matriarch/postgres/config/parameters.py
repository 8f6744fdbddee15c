"""Validate the user's PostgreSQL parameters, and work out whether a change needs a reload or a restart. Pure.

PostgreSQL refuses to start with an invalid parameter, so mistakes must be caught before they reach an instance. Each
finding has a message for the user that explains what is wrong, why, and how to fix it.
"""

from __future__ import annotations

import difflib
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from decimal import Decimal

from matriarch.postgres.config.catalogue import Parameter, catalogue, parse_bool
from matriarch.postgres.config.parameter_rules import special_problem
from matriarch.postgres.config.reserved_parameters import (
    ALSO_IN_FORCE,
    IN_FORCE,
    LOG_FILE_SETTINGS,
    MIN_REPLICATION_LIMIT,
    OWNED,
    refusal,
)
from matriarch.postgres.config.settings import SHARED_DEFAULTS
from matriarch.postgres.config.tls_parameters import tls_problem

__all__ = ["OWNED", "Change", "Finding", "catalogue", "change", "merge", "needs_restart", "validate"]

FLOORS: Mapping[str, tuple[int, str]] = {
    "max_connections": (20, "the operator and the superuser need some connections"),
    "max_wal_senders": (MIN_REPLICATION_LIMIT, "replication and cloning need WAL senders"),
    "max_replication_slots": (MIN_REPLICATION_LIMIT, "every instance keeps a slot for each of the others"),
    "superuser_reserved_connections": (4, "the agent's probes must connect when clients use all other connections"),
    "max_slot_wal_keep_size": (64, "a replica would be re-cloned after every restart under load"),
    "min_wal_size": (32, "PostgreSQL does not start with less than two segments of 16MB"),
    "max_wal_size": (32, "PostgreSQL does not start with less than two segments of 16MB"),
}
"""The minimum usable value of a parameter, in its own unit, and the reason. PostgreSQL's own ranges allow less."""

_RENAMED = {"ssl_ecdh_curve": "ssl_groups"}  # PostgreSQL 18 still accepts the old name
_CUSTOM_NAME = re.compile(r"[a-z_][a-z0-9_$]*(\.[a-z_][a-z0-9_$]*)+")  # such as app.tenant_id

MAX_PROCESSES = 262_142
"""PostgreSQL does not start if the sum of its process limits exceeds this (MAX_BACKENDS, 2^18 - 1)."""


@dataclass(frozen=True, slots=True)
class Finding:
    """A problem with one parameter. `reason` is the CamelCase reason for a status condition."""

    parameter: str
    reason: str
    message: str


@dataclass(frozen=True, slots=True)
class Change:
    """The changed parameters, grouped by how they must be applied. Each group is sorted by name."""

    reload: tuple[str, ...] = ()
    restart: tuple[str, ...] = ()
    replicas_first: tuple[str, ...] = ()
    """Raised limits. Standbys go first, because they need at least the primary's value."""
    primary_first: tuple[str, ...] = ()
    """Lowered limits. Standbys follow once they have replayed the primary's lower value."""


def validate(parameters: Mapping[str, str], version: str, *, own_image: bool = False) -> list[Finding]:
    """Return the problems with `parameters`, in name order. There are none if this major version would start.

    `own_image` means that the user provides the image and is responsible for its libraries and locales. Raise Refused
    for an unknown version.
    """
    definitions = catalogue(version)
    results = (_check(name, str(parameters[name]), definitions, version, own_image) for name in sorted(parameters))
    findings = [finding for finding in results if finding]
    return findings or _check_together({name.lower(): str(value) for name, value in parameters.items()}, definitions)


def merge(*layers: Mapping[str, str]) -> dict[str, str]:
    """Merge sets of parameters, with later ones taking precedence. Names are lowercased, as PostgreSQL ignores case."""
    return {name.lower(): str(value) for layer in layers for name, value in layer.items()}


def needs_restart(names: Iterable[str], version: str) -> tuple[str, ...]:
    """Return the `names` that take effect only after a restart. Unknown names, such as an extension's, are omitted."""
    definitions = catalogue(version)
    defined = {name.lower() for name in names}.intersection(definitions)
    return tuple(sorted(name for name in defined if definitions[name].needs_restart))


def change(old: Mapping[str, str], new: Mapping[str, str], version: str) -> Change:
    """Compare two valid parameter sets, and return how and in which order to apply them."""
    definitions = catalogue(version)
    old = merge(old)
    new = merge(new)
    differing = sorted(n for n in old.keys() | new.keys() if _differs(definitions.get(n), old.get(n), new.get(n)))
    restart = needs_restart(differing, version)
    directions = {n: _direction(definitions[n], old.get(n), new.get(n)) for n in differing if n in SHARED_DEFAULTS}
    return Change(
        reload=tuple(n for n in differing if n not in restart),
        restart=restart,
        replicas_first=tuple(n for n in differing if directions.get(n, 0) > 0),
        primary_first=tuple(n for n in differing if directions.get(n, 0) < 0),
    )


def _check(
    name: str, value: str, definitions: Mapping[str, Parameter], version: str, own_image: bool
) -> Finding | None:
    lower = name.lower()
    parameter = definitions.get(lower) or definitions.get(_RENAMED.get(lower, ""))
    if lower in OWNED and (parameter is not None or lower not in IN_FORCE):
        return None if parameter and _is_in_force(parameter, value) else Finding(name, "OwnedParameter", refusal(lower))
    if parameter is None:
        return _check_unknown(name, value, definitions, version)
    if parameter.context == "internal":
        return Finding(
            name, "ReadOnlyParameter", f"parameter {name} cannot be set, because PostgreSQL only reports it: remove it"
        )
    problem = (
        parameter.problem(value)
        or special_problem(parameter, value, own_image=own_image)
        or tls_problem(parameter.name, value)
        or _integer_problem(lower, value)
        or _floor_problem(parameter, value)
    )
    if problem:
        return Finding(name, "InvalidParameter", f"parameter {name}: {problem}")
    return None


def _is_in_force(parameter: Parameter, value: str) -> bool:
    values = [table[parameter.name] for table in (IN_FORCE, ALSO_IN_FORCE) if parameter.name in table]
    if parameter.problem(value):
        return False
    return parameter.name in LOG_FILE_SETTINGS or any(not _differs(parameter, value, in_force) for in_force in values)


def _check_unknown(name: str, value: str, definitions: Mapping[str, Parameter], version: str) -> Finding | None:
    lower = name.lower()
    prefix, dot, _ = lower.partition(".")
    if dot and not any(other.startswith(f"{prefix}.") for other in definitions):
        if not _CUSTOM_NAME.fullmatch(lower):
            return Finding(name, "UnknownParameter", f"parameter {name} is not a valid parameter name: correct it")
        if re.search(r"[\r\n\0]", value):
            return Finding(name, "InvalidParameter", f"parameter {name}: its value must be on one line")
        return None  # a custom setting, which PostgreSQL stores as a placeholder
    close = difflib.get_close_matches(lower, [n for n in definitions if n not in OWNED], n=1, cutoff=0.7)
    hint = f"did you mean {close[0]}?" if close else "remove it or correct its spelling"
    return Finding(name, "UnknownParameter", f"parameter {name} does not exist in PostgreSQL {version}: {hint}")


def _integer_problem(name: str, value: str) -> str | None:
    """Require a plain integer for the limits that standbys must match, because Matriarch parses those too."""
    if name in SHARED_DEFAULTS and not re.fullmatch(r"\d+", value):
        return f"{value!r} is not a plain whole number, such as {SHARED_DEFAULTS[name]}"
    return None


def _floor_problem(parameter: Parameter, value: str) -> str | None:
    if parameter.name not in FLOORS:
        return None
    minimum, reason = FLOORS[parameter.name]
    if parameter.number(value) >= minimum or parameter.number(value) == -1:  # -1 means no limit
        return None
    return f"{value} is too low, because {reason}: use {minimum}{parameter.unit} or more"


_STAGES = ("log_parser_stats", "log_planner_stats", "log_executor_stats")


def _check_together(parameters: Mapping[str, str], definitions: Mapping[str, Parameter]) -> list[Finding]:
    """Check the constraints between parameters that PostgreSQL enforces at startup."""

    def number(name: str, default: int) -> Decimal:
        return definitions[name].number(parameters.get(name, str(default)))

    findings = []
    connections = number("max_connections", SHARED_DEFAULTS["max_connections"])
    reserved = number("superuser_reserved_connections", 4) + number("reserved_connections", 4)
    if reserved >= connections:
        findings.append(
            Finding(
                "max_connections",
                "InvalidParameter",
                f"parameter max_connections: {connections} leaves none for clients, because"
                f" superuser_reserved_connections and reserved_connections take {reserved}: raise it or lower those",
            )
        )
    workers = "autovacuum_worker_slots" if "autovacuum_worker_slots" in definitions else "autovacuum_max_workers"
    processes = (
        connections
        + number(workers, 16 if workers == "autovacuum_worker_slots" else 3)
        + sum(number(name, SHARED_DEFAULTS[name]) for name in ("max_worker_processes", "max_wal_senders"))
    )
    if processes > MAX_PROCESSES:
        findings.append(
            Finding(
                "max_connections",
                "InvalidParameter",
                f"parameter max_connections: with {workers}, max_worker_processes and "
                f"max_wal_senders it adds up to {processes} processes, and PostgreSQL allows at most "
                f"{MAX_PROCESSES}: lower them",
            )
        )
    enabled_stages = [n for n in _STAGES if parse_bool(parameters.get(n, "off"))]
    if enabled_stages and parse_bool(parameters.get("log_statement_stats", "off")):
        findings.append(
            Finding(
                "log_statement_stats",
                "InvalidParameter",
                f"parameter log_statement_stats: PostgreSQL does not start if {enabled_stages[0]} is also on: remove "
                "one of them",
            )
        )
    return findings


def _differs(parameter: Parameter | None, old: str | None, new: str | None) -> bool:
    if old is None or new is None or parameter is None:
        return old != new
    return _normalize(parameter, old) != _normalize(parameter, new)


def _normalize(parameter: Parameter, value: str) -> object:
    """Normalize a value for comparison, so that 64MB equals 65536kB and `on` equals `true`."""
    match parameter.type:
        case "bool":
            return parse_bool(value)
        case "integer":
            return round(parameter.number(value))
        case "real":
            return parameter.number(value)
        case "enum":
            return value.lower() if parse_bool(value) is None else parse_bool(value)
        case _ if parameter.name in ("listen_addresses", "log_destination"):
            return {item.strip().strip('"') for item in value.lower().split(",")}
        case _:
            return value


def _direction(parameter: Parameter, old: str | None, new: str | None) -> int:
    """Return 1 if the limit is raised, -1 if it is lowered, and otherwise 0."""
    default = str(SHARED_DEFAULTS[parameter.name])
    before = parameter.number(old or default)
    after = parameter.number(new or default)
    return (after > before) - (after < before)
