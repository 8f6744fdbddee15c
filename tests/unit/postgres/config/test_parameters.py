"""The checks of users' parameters. tests/postgres/agent/test_catalogue.py compares them with PostgreSQL."""

from __future__ import annotations

import re
from decimal import Decimal
from typing import get_args, get_type_hints

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dev.host import PROJECT
from matriarch.common.errors import Refused
from matriarch.postgres.config.catalogue import Parameter, catalogue, parse_bool
from matriarch.postgres.config.parameter_rules import LANGUAGES
from matriarch.postgres.config.parameters import Change, change, merge, needs_restart, validate
from matriarch.postgres.config.reserved_parameters import GROUPS, IN_FORCE, LOG_FILE_SETTINGS, OWNED

GOOD = [
    {},
    {"work_mem": "64MB", "shared_buffers": "1GB", "random_page_cost": "1.1", "jit": "off"},
    {"WORK_MEM": "64MB", "DateStyle": "iso, dmy"},
    {"max_connections": "200", "superuser_reserved_connections": "10"},
    {"shared_preload_libraries": "pg_stat_statements, pgaudit", "pgaudit.log": "ddl, write"},
    {"myapp.tenant": "42", "myapp.mode": "anything at all"},
    {"log_min_duration_statement": "250ms", "statement_timeout": "1min", "timezone": "Europe/Berlin"},
    {"min_wal_size": "32MB", "max_wal_size": "1GB"},
]

BAD = [
    (
        {"wrok_mem": "4MB"},
        "UnknownParameter",
        "parameter wrok_mem does not exist in PostgreSQL 17: did you mean work_mem?",
    ),
    (
        {"zzzzzz": "1"},
        "UnknownParameter",
        "parameter zzzzzz does not exist in PostgreSQL 17: remove it or correct its spelling",
    ),
    (
        {"pgaudit.lgo": "ddl"},
        "UnknownParameter",
        "parameter pgaudit.lgo does not exist in PostgreSQL 17: did you mean pgaudit.log?",
    ),
    (
        {"fsync": "off"},
        "OwnedParameter",
        (
            "parameter fsync is managed by Matriarch: it stays on, because an acknowledged write must be on disk."
            " Remove it from parameters, or set it to on"
        ),
    ),
    (
        {"Synchronous_Standby_Names": "*"},
        "OwnedParameter",
        (
            "parameter synchronous_standby_names is managed by Matriarch: replication and failover depend on it; use"
            " spec.replication. Remove it from parameters"
        ),
    ),
    (
        {"block_size": "8192"},
        "ReadOnlyParameter",
        "parameter block_size cannot be set, because PostgreSQL only reports it: remove it",
    ),
    ({"work_mem": "1"}, "InvalidParameter", "parameter work_mem: 1 is outside its range of 64kB to 2147483647kB"),
    (
        {"work_mem": "64mb"},
        "InvalidParameter",
        "parameter work_mem: '64mb' has an invalid unit: use B, kB, MB, GB, TB (units are case-sensitive)",
    ),
    (
        {"statement_timeout": "1GB"},
        "InvalidParameter",
        ("parameter statement_timeout: '1GB' has an invalid unit: use us, ms, s, min, h, d (units are case-sensitive)"),
    ),
    (
        {"max_connections": "100MB"},
        "InvalidParameter",
        "parameter max_connections: '100MB' has an invalid unit: it has no unit (units are case-sensitive)",
    ),
    (
        {"work_mem": "plenty"},
        "InvalidParameter",
        "parameter work_mem: 'plenty' is not a number with one of the units B, kB, MB, GB, TB",
    ),
    ({"jit": "maybe"}, "InvalidParameter", "parameter jit: 'maybe' is neither on nor off"),
    (
        {"default_transaction_isolation": "snapshot"},
        "InvalidParameter",
        (
            "parameter default_transaction_isolation: 'snapshot' is not one of serializable, repeatable read, read"
            " committed, read uncommitted"
        ),
    ),
    (
        {"max_connections": "10"},
        "InvalidParameter",
        (
            "parameter max_connections: 10 is too low, because the operator and the superuser need some connections:"
            " use 20 or more"
        ),
    ),
    (
        {"max_connections": "0x100"},
        "InvalidParameter",
        "parameter max_connections: '0x100' is not a plain whole number, such as 100",
    ),
    (
        {"max_connections": "25", "reserved_connections": "24"},
        "InvalidParameter",
        (
            "parameter max_connections: 25 leaves none for clients, because superuser_reserved_connections and"
            " reserved_connections take 28: raise it or lower those"
        ),
    ),
    (
        {"log_statement_stats": "on", "log_parser_stats": "true"},
        "InvalidParameter",
        "parameter log_statement_stats: PostgreSQL does not start if log_parser_stats is also on: remove one of them",
    ),
    (
        {"wal_consistency_checking": "on"},
        "InvalidParameter",
        (
            "parameter wal_consistency_checking: 'on' is not valid: use any of all, heap, heap2, btree, hash, gin,"
            " gist, sequence, spgist, brin, generic"
        ),
    ),
    (
        {"max_connections": "262143"},
        "InvalidParameter",
        (
            "parameter max_connections: with autovacuum_max_workers, max_worker_processes and max_wal_senders it adds"
            " up to 262186 processes, and PostgreSQL allows at most 262142: lower them"
        ),
    ),
    (
        {"shared_preload_libraries": "pg_stat_statements,timescaledb"},
        "InvalidParameter",
        (
            "parameter shared_preload_libraries: timescaledb is not a library in the image: use any of auth_delay,"
            " auto_explain, passwordcheck, pg_prewarm, pg_qualstats, pg_stat_statements, pgaudit. For another, add its"
            " extension to a Database, or set a spec.image that has it"
        ),
    ),
    (
        {"timezone": "Europe/Berln"},
        "InvalidParameter",
        (
            "parameter timezone: 'Europe/Berln' is not a time zone: use a name such as Europe/Berlin (did you mean"
            " Europe/Berlin?)"
        ),
    ),
    (
        {"search_path": "a\nfsync = off"},
        "InvalidParameter",
        "parameter search_path: its value must be on one line",
    ),
    (
        {"my.app": "a\nfsync = off"},
        "InvalidParameter",
        "parameter my.app: its value must be on one line",
    ),
    (
        {"my.app = 1\nfsync": "off"},
        "UnknownParameter",
        "parameter my.app = 1\nfsync is not a valid parameter name: correct it",
    ),
]


@pytest.mark.parametrize("parameters", GOOD, ids=str)
def test_good_parameters_have_no_finding(parameters: dict[str, str]) -> None:
    assert validate(parameters, "17") == []


@pytest.mark.parametrize(("parameters", "reason", "message"), BAD, ids=lambda v: str(v)[:40])
def test_finding_names_the_mistake_and_the_fix(parameters: dict[str, str], reason: str, message: str) -> None:
    assert [(f.reason, f.message) for f in validate(parameters, "17")] == [(reason, message)]


@pytest.mark.parametrize(
    "parameters",
    [{"local_preload_libraries": "auto_explain"}, {"session_preload_libraries": "pgaudit"}, {"search_path": "a b"}],
)
def test_values_that_would_break_every_login_are_refused(parameters: dict[str, str]) -> None:
    assert validate(parameters, "17")
    assert not validate({"session_preload_libraries": "auto_explain", "search_path": '"$user", a'}, "17")


def test_libraries_and_locales_of_custom_image_are_not_checked() -> None:
    accepted = {"shared_preload_libraries": "timescaledb, pg_stat_statements", "lc_messages": "xx_XX.UTF-8"}
    assert len(validate(accepted, "17")) == 2
    assert validate(accepted, "17", own_image=True) == []
    wrong = {"shared_preload_libraries": "timescale db", "lc_time": "a\nb", "log_min_messages": "panic"}
    assert len(validate(wrong, "17", own_image=True)) == 3


def test_every_mistake_is_reported_at_once() -> None:
    found = validate({"fsync": "off", "wrok_mem": "1", "work_mem": "64MB", "jit": "x"}, "17")
    assert [f.parameter for f in found] == ["fsync", "jit", "wrok_mem"]


def test_an_unknown_version_is_refused_with_the_list() -> None:
    with pytest.raises(Refused, match="version 12 is not supported: this release runs 17"):
        validate({}, "12")


def test_parameters_set_by_agent_are_reserved() -> None:
    """Otherwise the agent would silently override the user's value."""
    from matriarch.postgres.config import settings

    assert set(settings._OWNED) <= set(OWNED)
    assert set(OWNED).isdisjoint(settings._DEFAULTS)


def test_owned_names_exist_and_belong_to_one_group() -> None:
    names = [name for _, group in GROUPS for name in group]
    assert len(names) == len(set(names))
    assert [n for n in names if n not in {*catalogue("17"), *catalogue("18")} and n != "stats_temp_directory"] == []


def test_the_whole_catalogue_is_well_formed() -> None:
    hints = get_type_hints(Parameter)
    for name, parameter in catalogue("17").items():
        assert name == name.lower() == parameter.name
        assert parameter.type in get_args(hints["type"])
        assert parameter.context in get_args(hints["context"])
        assert (parameter.minimum is None) == (parameter.type not in {"integer", "real"})
        assert bool(parameter.enum_values) == (parameter.type == "enum")
    assert len(catalogue("17")) > 400


@pytest.mark.parametrize(
    ("name", "value", "number"),
    [
        ("work_mem", "64MB", 65536),
        ("work_mem", "64", 64),
        ("shared_buffers", "128MB", 16384),
        ("statement_timeout", "1.5min", 90_000),
        ("checkpoint_timeout", "1h", 3600),
        ("wal_summary_keep_time", "1d", 1440),
        ("max_connections", "010", 8),
        ("vacuum_cost_delay", "500us", Decimal("0.5")),
    ],
)
def test_numbers_are_read_in_the_parameters_own_unit(name: str, value: str, number: object) -> None:
    assert catalogue("17")[name].number(value) == number


@given(st.integers(min_value=64, max_value=2_147_483_647))
def test_a_memory_size_means_the_same_in_every_unit(size: int) -> None:
    work_mem = catalogue("17")["work_mem"]
    assert work_mem.number(f"{size}kB") == work_mem.number(f"{size * 1024}B") == work_mem.number(str(size)) == size


@given(st.text(max_size=8))
def test_validation_never_raises(text: str) -> None:
    for name in ("work_mem", "jit", "wal_compression", "random_page_cost", "timezone", "datestyle", "search_path"):
        assert isinstance(validate({name: text}, "17"), list)
    assert parse_bool(text) in {True, False, None}


def test_changes_are_classified_as_reload_or_restart() -> None:
    old = {"max_connections": "100", "work_mem": "64MB", "jit": "on", "shared_buffers": "1GB", "my.app": "1"}
    new = {"max_connections": "200", "work_mem": "65536kB", "jit": "true", "shared_buffers": "2GB", "my.app": "2"}
    assert change(old, new, "17") == Change(
        reload=("my.app",), restart=("max_connections", "shared_buffers"), replicas_first=("max_connections",)
    )
    assert change(new, old, "17").primary_first == ("max_connections",)
    assert change(old, old, "17") == Change()


def test_an_absent_shared_setting_counts_with_its_default() -> None:
    assert change({}, {"max_connections": "100"}, "17").replicas_first == ()
    assert change({}, {"max_connections": "101"}, "17").replicas_first == ("max_connections",)
    assert change({"max_locks_per_transaction": "128"}, {}, "17").primary_first == ("max_locks_per_transaction",)


def test_raised_and_lowered_settings_are_listed_separately() -> None:
    both = change({}, {"max_connections": "200", "max_locks_per_transaction": "32"}, "17")
    assert (both.replicas_first, both.primary_first) == (("max_connections",), ("max_locks_per_transaction",))


def test_later_layers_win_whatever_the_case() -> None:
    assert merge({"Work_Mem": "1MB", "jit": "on"}, {"work_mem": "2MB"}) == {"work_mem": "2MB", "jit": "on"}


def test_needs_restart_selects_startup_parameters() -> None:
    assert needs_restart(["work_mem", "Shared_Buffers", "my.app", "max_connections"], "17") == (
        "max_connections",
        "shared_buffers",
    )


def test_the_locales_are_those_of_the_image() -> None:
    text = (PROJECT / "images/postgres/Containerfile").read_text()
    (listed,) = re.findall(r'ARG LOCALES="([^"]*)"', text)
    assert listed.replace("\\\n", "").split() == LANGUAGES


@pytest.mark.parametrize(
    ("parameters", "on_17", "on_18"),
    [
        ({"io_workers": "4"}, ["UnknownParameter"], []),
        ({"io_method": "io_uring"}, ["UnknownParameter"], ["InvalidParameter"]),
        ({"log_connections": "on"}, [], []),
        ({"log_connections": "receipt, authorization"}, ["InvalidParameter"], []),
        ({"shared_preload_libraries": "auto_explain, pgaudit"}, [], []),
        ({"huge_page_size": "2MB"}, [], []),
    ],
)
def test_parameters_are_checked_by_version(parameters: dict[str, str], on_17: list[str], on_18: list[str]) -> None:
    assert [[f.reason for f in validate(parameters, version)] for version in ("17", "18")] == [on_17, on_18]


@pytest.mark.parametrize("name", sorted(OWNED.keys() - LOG_FILE_SETTINGS))
def test_a_managed_parameter_is_accepted_only_at_the_value_in_force(name: str) -> None:
    assert [f.reason for value in ("x", "7") for f in validate({name: value}, "18")] == ["OwnedParameter"] * 2
    if name in IN_FORCE:
        assert validate({name: IN_FORCE[name]}, "18") == []


@pytest.mark.parametrize(
    ("name", "accepted", "refused"),
    [
        ("FSync", ["ON", "t", "Ye", "1"], ["of", "F", "o", ""]),
        ("synchronous_commit", ["On", "TRUE", "yes", "1"], ["t", "Local", "remote_apply", "0"]),
        ("wal_level", ["LOGICAL"], ["hot_standby"]),
        ("wal_sender_timeout", ["60s", "5000", "5 s", "5e3ms", "0x1388", "5000.4"], ["5", "5S", "0"]),
        ("unix_socket_permissions", ["448"], ["700"]),
        ("log_destination", ["STDERR "], ["stderr,csvlog"]),
        ("archive_timeout", ["10", "45s", "5min"], ["0", "100ms", "1h"]),
        ("max_slot_wal_keep_size", ["64", "10GB", "-1"], ["0", "63MB", "-2"]),
        ("ssl_min_protocol_version", ["TLSv1.2", "tlsv1.3"], ["TLSv1.1", "1.3", ""]),
        ("ssl_max_protocol_version", ["", "TLSv1.3"], ["TLSv1.2"]),
        ("ssl_ecdh_curve", ["prime256v1", "secp384r1"], ["secp224r1", "secp384", ""]),
        ("ssl_groups", ["X25519:prime256v1"], ["X25519:X25519", "X25519MLKEM768", "X25519,X448"]),
        ("ssl_tls13_ciphers", ["", "TLS_AES_256_GCM_SHA384"], ["TLS_AES_128_CCM_8_SHA256"]),
        ("ssl_ciphers", ["HIGH:MEDIUM:+3DES:!aNULL", "ECDHE+AESGCM"], ["ALL", "HIHG", "", "ECDHE+AESGCM:@SECLEVEL=5"]),
    ],
)
def test_spellings_and_stricter_values(name: str, accepted: list[str], refused: list[str]) -> None:
    assert [value for value in accepted + refused if not validate({name: value}, "18")] == accepted
