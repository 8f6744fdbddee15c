"""Test that our parameter validation agrees with the image's PostgreSQL, for every parameter and many values.

ALTER SYSTEM parses a value as the configuration file does, including check hooks, without affecting the server.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from dev.generate import catalogue as generator
from matriarch.postgres.config import catalogue_17
from matriarch.postgres.config.catalogue import Parameter, catalogue
from matriarch.postgres.config.parameters import validate
from matriarch.postgres.config.reserved_parameters import OWNED
from tests.postgres.pgbox import POSTGRES_VERSION

if TYPE_CHECKING:
    from dev.containers.rootfs import Rootfs

SCRIPT = f"""
set -eu
export PGDATA=/var/lib/matriarch/pgdata PGHOST=/tmp PGUSER=postgres
initdb --no-instructions --auth=trust --username=postgres >/dev/null
cat >> $PGDATA/postgresql.conf <<CONF
shared_preload_libraries = '{",".join(generator.LOADED)}'
unix_socket_directories = '/tmp'
listen_addresses = ''
CONF
pg_ctl --wait --log=/tmp/log start >/dev/null || {{ cat /tmp/log >&2; exit 1; }}
psql --no-psqlrc --quiet --tuples-only 2>/dev/null
pg_ctl --wait --mode=fast stop >/dev/null
"""

STRINGS = {
    "timezone": ["Europe/Berlin", "europe/berlin", "Europe/Berln", "UTC+3", "-3", "12", "nonsense"],
    "log_timezone": ["Asia/Tokyo", "Mars/Olympus"],
    "timezone_abbreviations": ["Default", "India", "Elsewhere"],
    "datestyle": ["iso", "iso, dmy", "SQL,mdy", "german, ymd, dmy", "nonsense"],
    "client_encoding": ["UTF8", "utf-8", "latin1", "LATIN10", "koi8r", "euc_jp", "win1252", "sjis", "utf9"],
    "log_connections": ["", "on", "OFF", "tr", "all", "receipt, authorization", "on, receipt", "x"],
    "lc_messages": ["C", "C.UTF-8", "xx_XX"],
    "lc_monetary": ["C", "POSIX", "xx_XX"],
    "lc_time": ["C.utf8", "de_DE.UTF-8", "en_US.utf8", "zh_TW.UTF-8", "xx_XX"],
    "backtrace_functions": ["", "a, b_2", "a;b"],
    "createrole_self_grant": ["", "set", "inherit, set", "on"],
    "debug_io_direct": ["", "data", "data, wal", "x"],
    "default_table_access_method": ["heap", ""],
    "restrict_nonsystem_relation_kind": ["", "view", "view, foreign-table", "table"],
    "search_path": [
        "",
        "app",
        '"$user", public',
        "App,b1 , c$",
        "app public",
        "a,,b",
        "a,",
        "1a",
        "$user, my-schema",
        '""',
    ],
    "temp_tablespaces": ["", "a b"],
    "shared_preload_libraries": ["pg_stat_statements", "pgaudit, auto_explain", "no_such_library"],
}


@dataclass(frozen=True)
class Case:
    name: str
    value: str


def _numeric_values(parameter: Parameter) -> list[str]:
    assert parameter.minimum is not None
    assert parameter.maximum is not None
    step = 1
    values = [parameter.minimum - step, parameter.minimum, parameter.maximum, parameter.maximum + step]
    unit = parameter.unit if not parameter.unit[:1].isdigit() else "kB"
    larger_unit = {"kB": "MB", "B": "kB", "MB": "GB", "ms": "s", "s": "min", "min": "h"}.get(unit, "x")
    extra = [
        "",
        "x",
        "1.4",
        "0x10",
        "010",
        "08",
        "1e2",
        " 7 ",
        f"40{unit}",
        f"3 {larger_unit}",
        "1mb",
        "1Min",
        "1TB",
        "1d",
        "+9",
    ]
    return [str(v) for v in values] + extra


def _cases() -> list[Case]:
    cases = []
    for name, parameter in catalogue(POSTGRES_VERSION).items():
        match parameter.type:
            case "bool":
                values = ["on", "OFF", "tr", "f", "y", "no", "1", "0", "o", "of", "", "2", "maybe"]
            case "enum":
                values = [*parameter.enum_values, parameter.enum_values[0].upper(), "maybe", "", "true", "0", "debug"]
            case "integer" | "real":
                values = _numeric_values(parameter)
            case _:
                values = STRINGS.get(name, [])
        # A parameter that is only reported, or has its place in the control file, cannot be altered at all.
        if name not in OWNED and parameter.context != "internal":
            cases += [Case(name, value) for value in values]
    return cases


def test_validation_agrees_with_postgresql(pg_rootfs: Rootfs) -> None:
    cases = _cases()
    lines = [f"ALTER SYSTEM SET {c.name} = '{c.value}';\n\\echo :ERROR" for c in cases]
    answers = pg_rootfs.run(["bash", "-c", SCRIPT], stdin="\n".join(lines) + "\n", timeout=300).split()
    assert len(answers) == len(cases)
    catalogued = catalogue(POSTGRES_VERSION)
    refused_by_us = []
    missed_by_us = []
    for case, error in zip(cases, answers, strict=True):
        parameter = catalogued[case.name]
        accepted = parameter.problem(case.value) is None
        if error == "false" and not accepted:
            refused_by_us.append(case)
        if error == "true" and not validate({case.name: case.value}, POSTGRES_VERSION):
            missed_by_us.append(case)
    assert not missed_by_us, f"PostgreSQL rejects values that we accept: {sorted({case.name for case in missed_by_us})}"
    assert not refused_by_us, "we reject values that PostgreSQL accepts"
    assert len(cases) > 2500
    assert {"true", "false"} == set(answers)


def _parse_version(version: str) -> tuple[int, ...]:
    return tuple(int(part) for part in version.split("."))


def test_catalogue_matches_the_server(pg_rootfs: Rootfs) -> None:
    del pg_rootfs  # `text()` needs the image; requesting the fixture gives a clear error without it
    generated: dict[str, str] = {}
    exec(compile(generator.text(), "catalogue", "exec"), generated)
    generated_lines = generated["PARAMETERS"].splitlines()
    committed_lines = catalogue_17.PARAMETERS.splitlines()
    image = _parse_version(generated["MADE_FROM"])
    catalogued = _parse_version(catalogue_17.MADE_FROM)
    assert image >= catalogued, "the image misses an update of PostgreSQL: has its build seen the security archive?"
    if image == catalogued:
        assert generated_lines == committed_lines
    # A minor release may add a parameter, which users get with the next catalogue. None may be removed or changed.
    assert not set(committed_lines) - set(generated_lines)
    removed_zones = set(catalogue_17.TIME_ZONES.split()) - set(generated["TIME_ZONES"].split())
    assert not removed_zones, "zones that PostgreSQL would refuse"
