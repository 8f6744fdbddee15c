"""The configuration that PostgreSQL gets."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from matriarch.postgres.config.reserved_parameters import OWNED
from matriarch.postgres.config.settings import (
    _OWNED,
    GB,
    MB,
    ServerSettings,
    StreamSettings,
    computed_sizes,
    include_main,
    is_raised_by_floors,
    lower_than_primary,
    parse_stream,
    render_main,
    render_stream,
    slot_limit,
)
from matriarch.postgres.standby_names import UNSATISFIABLE


def _render(settings: ServerSettings, floors: dict[str, int] | None = None) -> dict[str, str]:
    text = render_main(settings, instance="orders-1", socket_dir="/run/m/pg", tls_folder="/run/m/tls", floors=floors)
    lines = [line for line in text.splitlines() if " = " in line]
    assert text.endswith("include 'matriarch.stream.conf'\n")
    return {name: value.strip("'") for name, value in (line.split(" = ", 1) for line in lines)}


def test_required_settings_override_user_parameters() -> None:
    values = _render(ServerSettings({"fsync": "off", "FSYNC": "off", "wal_level": "minimal", "work_mem": "9MB"}))
    assert values["fsync"] == values["full_page_writes"] == values["synchronous_commit"] == "on"
    assert values["restart_after_crash"] == values["allow_alter_system"] == "off"
    assert values["wal_retrieve_retry_interval"] == "100ms"
    assert values["wal_level"] == "logical"
    assert values["work_mem"] == "9MB"
    assert values["ssl_key_file"] == "/run/m/tls/server.key"
    assert values["cluster_name"] == "orders-1"
    assert "synchronous_standby_names" not in values  # set in the stream file


def test_fixed_settings_are_reserved() -> None:
    fixed = set(_OWNED) | {"cluster_name", "port", "ssl_key_file", "primary_conninfo"}
    assert fixed <= set(OWNED)


def test_auto_sized_buffers_are_left_to_postgresql() -> None:
    values = _render(ServerSettings({"transaction_buffers": "0", "Subtransaction_Buffers": "0MB", "wal_buffers": "-1"}))
    assert not {"transaction_buffers", "subtransaction_buffers"} & values.keys()
    assert values["wal_buffers"] == "-1"
    assert _render(ServerSettings({"transaction_buffers": "128kB"}))["transaction_buffers"] == "128kB"


def test_libraries_are_joined_once_each() -> None:
    settings = ServerSettings(
        {"shared_preload_libraries": "pgaudit, pg_stat_statements"}, preload=("pg_stat_statements",)
    )
    assert _render(settings)["shared_preload_libraries"] == "pg_stat_statements,pgaudit"


def test_setting_raised_by_floor_is_detected() -> None:
    """The primary lowered a setting, but the standby has not replayed that yet, so it must rewrite its file later."""
    assert is_raised_by_floors({"max_connections": "120"}, {"max_connections": 150})
    assert is_raised_by_floors({}, {"max_worker_processes": 10_000})
    assert not is_raised_by_floors({"max_connections": "120"}, {"max_connections": 120})
    assert not is_raised_by_floors({"max_connections": "150"}, {})
    assert is_raised_by_floors({"max_replication_slots": "20"}, {"max_replication_slots": 21})


def test_settings_lower_than_on_primary_are_listed() -> None:
    running = {"max_connections": 100, "max_worker_processes": 8, "max_wal_senders": 32}
    assert lower_than_primary(running, {"max_connections": 150, "max_worker_processes": 8, "max_wal_senders": 10}) == (
        "max_connections",
    )
    assert lower_than_primary(running, running) == lower_than_primary(running, {}) == ()


@pytest.mark.parametrize(
    ("configured", "floor", "expected"), [("100", 50, "100"), ("20", 50, "50"), (None, 120, "120"), (None, 0, "100")]
)
def test_a_standby_has_at_least_what_its_primary_has(configured: str | None, floor: int, expected: str) -> None:
    settings = ServerSettings({} if configured is None else {"max_connections": configured})
    assert _render(settings, {"max_connections": floor})["max_connections"] == expected


@given(st.integers(0, 2048 * GB), st.integers(0, 64_000 * GB), st.integers(1, 5000))
def test_computed_sizes_fit_memory_and_volume(memory: int, volume: int, connections: int) -> None:
    settings = ServerSettings({"max_connections": str(connections)}, memory=memory, volume=volume)
    sizes = {name: _bytes(text) for name, text in computed_sizes(settings).items()}
    if memory >= 256 * MB:
        assert sizes["shared_buffers"] <= memory // 4
        assert sizes["maintenance_work_mem"] <= memory // 8
        assert sizes["work_mem"] * connections <= max(memory // 4, 4 * MB * connections)
    if volume >= 2 * GB:
        assert sizes["max_wal_size"] + sizes["wal_keep_size"] + slot_limit(volume) <= volume // 2
    if "max_wal_size" in sizes:
        assert sizes["min_wal_size"] <= sizes["max_wal_size"]
        assert sizes["min_wal_size"] >= 32 * MB  # PostgreSQL refuses less than two segments
    assert slot_limit(volume) > 0


def test_postgresql_defaults_apply_without_limits() -> None:
    assert set(computed_sizes(ServerSettings())) == {"wal_keep_size", "max_slot_wal_keep_size"}


def test_user_parameters_override_computed_sizes() -> None:
    assert _render(ServerSettings({"shared_buffers": "1GB"}, memory=8 * GB))["shared_buffers"] == "1GB"


@given(
    st.text(st.characters(exclude_characters="\r\n\0", exclude_categories=("Cs", "Zl", "Zp", "Cc"))),
    st.text("abc'\\ =") | st.just("service='s' dbname='postgres'"),
)
def test_stream_settings_round_trip(names: str, conninfo: str) -> None:
    stream = StreamSettings(names, conninfo, "matriarch_1", ("matriarch_2", "matriarch_3"))
    assert parse_stream(render_stream(stream)) == stream
    copies = "sync_replication_slots = 'on'" in render_stream(stream)
    assert copies is (" dbname=" in conninfo), "the slot sync worker needs a database to connect to"


def test_a_stream_file_of_an_earlier_release_is_read() -> None:
    text = "primary_conninfo = 'x'\nprimary_slot_name = 's'\nsynchronous_standby_names = 'n'\n"
    assert parse_stream(text) == StreamSettings("n", "x", "s")


def test_a_delayed_replica_replays_late() -> None:
    assert _render(ServerSettings(delay=60))["recovery_min_apply_delay"] == "60s"
    assert "recovery_min_apply_delay" not in _render(ServerSettings())
    with_timeout = ServerSettings({"max_standby_streaming_delay": "30s"}, delay=60)
    assert _render(with_timeout)["max_standby_streaming_delay"] == "-1"
    assert _render(replace(with_timeout, delay=0))["max_standby_streaming_delay"] == "30s"


def test_a_full_volume_makes_transactions_read_only_whatever_users_set() -> None:
    settings = ServerSettings({"default_transaction_read_only": "off"}, read_only=True)
    assert _render(settings)["default_transaction_read_only"] == "on"
    assert "default_transaction_read_only" not in _render(ServerSettings())


def test_wal_summaries_are_off_when_read_only_or_disabled() -> None:
    assert _render(ServerSettings())["summarize_wal"] == "on"
    for settings in (ServerSettings(read_only=True), ServerSettings({"summarize_wal": "on"}, summarize=False)):
        assert _render(settings)["summarize_wal"] == "off"


@pytest.mark.parametrize(
    ("volume", "limit"),
    [(0, 4 * GB), (300 * MB, 64 * MB), (10 * GB, 2 * GB), (3000 * GB, 600 * GB), (1 << 63, (2**31 - 1) * MB)],
)
def test_wal_kept_by_slots_is_capped_by_the_volume(volume: int, limit: int) -> None:
    assert slot_limit(volume) == limit
    assert _render(ServerSettings(volume=volume))["max_slot_wal_keep_size"] == f"{limit // MB}MB"


@pytest.mark.parametrize("text", ["", "synchronous_standby_names = ''\n", "fsync = 'off'\n", "x\n"])
def test_a_damaged_stream_file_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"matriarch\.stream\.conf"):
        parse_stream(text)


def test_default_standby_names_are_unsatisfiable() -> None:
    assert StreamSettings().standby_names == ServerSettings().standby_names == UNSATISFIABLE


@pytest.mark.parametrize(("name", "value"), [("a b", "1"), ("x;y", "1"), ("x", "1\nfsync = off"), ("", "1")])
def test_parameters_cannot_inject_lines(name: str, value: str) -> None:
    with pytest.raises(ValueError, match="invalid parameter"):
        _render(ServerSettings({name: value}))


def test_managed_file_is_included_once_and_last() -> None:
    text = include_main("lc_messages = 'C'\ninclude 'matriarch.conf'\n#timezone = 'GMT'\nDateStyle 'iso'\n")
    assert text == "lc_messages = 'C'\nDateStyle 'iso'\ninclude 'matriarch.conf'\n"
    assert include_main(text) == text


def test_foreign_paths_and_includes_are_removed() -> None:
    """Patroni names pg_hba.conf with its whole path; CloudNativePG includes a custom.conf."""
    foreign = "hba_file = '/home/postgres/pgdata/pg_hba.conf'\ninclude 'custom.conf'\ninclude_dir 'conf.d'\nport=1\n"
    assert include_main(foreign) == "include 'matriarch.conf'\n"


def _bytes(text: str) -> int:
    assert text.endswith("MB")
    return int(text[:-2]) * MB


@pytest.mark.parametrize(
    ("configured", "in_use", "expected"), [(None, None, None), (None, 0, "32"), ("5", 0, "5"), ("5", 7, "7")]
)
def test_replication_origins_have_their_own_limit_on_18(configured, in_use, expected) -> None:
    name = "max_active_replication_origins"
    settings = ServerSettings(parameters={name: configured} if configured else {})
    assert _render(settings, {} if in_use is None else {name: in_use}).get(name) == expected


def test_the_users_archive_timeout_applies_only_while_wal_is_archived() -> None:
    parameters = {"archive_timeout": "10s"}
    assert _render(ServerSettings(parameters, archive="on"))["archive_timeout"] == "10s"
    assert _render(ServerSettings(parameters, archive="ready"))["archive_timeout"] == "0"
    assert _render(ServerSettings(parameters, archive="on", use_archive_timeout=False))["archive_timeout"] == "0"
