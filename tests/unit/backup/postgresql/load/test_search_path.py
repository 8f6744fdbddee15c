"""Test the search path that a restore uses to load rows, and that it applies only to rows."""

from __future__ import annotations

import pytest

from matriarch.backup.postgresql.load.search_path import rewrite_for_rows
from matriarch.backup.postgresql.logical.saved_settings import settings_for_load
from matriarch.repository.manifest_body import Properties, Setting
from matriarch.sql.application import (
    ApplicationSettings,
)


@pytest.mark.parametrize(
    ("settings", "role_path", "default_path", "path"),
    [
        ((), None, None, 'pg_catalog, "app", public'),
        (((None, "shop, public"),), None, "all", 'pg_catalog, shop, public, all, "app", public'),
        (
            ((None, "shop"), ("app", '"$user", "a, b"'), ("other", "theirs")),
            "role",
            "all",
            'pg_catalog, "app", "a, b", role, shop, all, "app", public',
        ),
        (((None, ""),), None, "all", 'pg_catalog, all, "app", public'),
        (((None, "shop"),), '"$user", own', None, 'pg_catalog, "app", own, shop, "app", public'),
        ((), None, '"$user", public', 'pg_catalog, "app", public'),
    ],
)
def test_search_path_combines_settings_of_the_owner(
    settings: tuple[tuple[str | None, str], ...], role_path: str | None, default_path: str | None, path: str
) -> None:
    paths = tuple(Setting(role=role, name="search_path", value=value) for role, value in settings)
    properties = Properties(
        owner="app",
        encoding="UTF8",
        provider="c",
        collate="C",
        ctype="C",
        locale=None,
        icu_rules=None,
        connection_limit=-1,
        comment=None,
        grants=None,
        settings=(Setting(role=None, name="jit", value="off"), *paths),
    )
    target = ApplicationSettings(
        ["app"], [(None, "search_path", default_path or ""), ("app", "search_path", role_path or "")]
    )
    assert settings_for_load(target, properties, b"").for_rows() == {"search_path": path}


DUMP = b"""SELECT pg_catalog.set_config('search_path', '', false);
CREATE FUNCTION public.f() RETURNS text LANGUAGE sql AS $$
COPY public.t (i) FROM stdin;
$$;
CREATE VIEW public.v AS SELECT 1;
"""
ROWS = b"COPY public.t (i) FROM stdin;\n" + b"1\n" * 5000 + b"\\.\n"


@pytest.mark.parametrize("size", [1, 7, 100, 1 << 20])
def test_search_path_applies_only_to_rows(size: int) -> None:
    text = DUMP + ROWS + DUMP
    pieces = (memoryview(text[at : at + size]) for at in range(0, len(text), size))
    assert (
        b"".join(rewrite_for_rows(pieces, ApplicationSettings()))
        == DUMP + b"RESET search_path\\;\n" + ROWS + b"SET search_path = ''\\;\n;\n" + DUMP
    )


def test_a_setting_that_older_servers_do_not_know_is_left_out() -> None:
    text = b"SET lock_timeout = 0;\n-- of pg_dump 17\nSET transaction_timeout = 0;\n"
    assert (
        b"".join(rewrite_for_rows(iter([memoryview(text + DUMP)]), ApplicationSettings()))
        == b"SET lock_timeout = 0;\n" + DUMP
    )


def test_unparsable_dump_is_loaded_unchanged() -> None:
    odd = b"SELECT /* ' */ 1;\n"
    text = DUMP + odd + ROWS
    assert (
        b"".join(
            rewrite_for_rows((memoryview(text[at : at + 50]) for at in range(0, len(text), 50)), ApplicationSettings())
        )
        == text
    )


TABLE = b"CREATE TABLE public.t (i integer);\n"
PARTITIONED = b"CREATE TABLE public.p (i integer) PARTITION BY LIST (i);\n"
KEY = b"ALTER TABLE ONLY public.t ADD CONSTRAINT k FOREIGN KEY (i) REFERENCES public.p(i);\n"


@pytest.mark.parametrize(
    ("dump", "requests"),
    [
        (TABLE * 50, 1),
        (TABLE * 51, 2),
        (TABLE + b"SET standard_conforming_strings = on;\n" + TABLE, 3),
        (TABLE + KEY * 3, 1),
        (PARTITIONED + KEY * 3, 4),
    ],
    ids=["full batch", "two batches", "setting", "keys", "keys to partitions"],
)
def test_definitions_share_requests(dump: bytes, requests: int) -> None:
    script = b"".join(rewrite_for_rows(iter([memoryview(dump)]), ApplicationSettings()))
    assert script.count(b";") - script.count(b"\\;") == requests
