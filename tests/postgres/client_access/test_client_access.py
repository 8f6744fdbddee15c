"""What clients of a real PostgreSQL see: the user's pg_hba rules, server certificate and locale."""

from __future__ import annotations

import ssl
import subprocess
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import asyncpg
import pytest

from matriarch.common import pki
from matriarch.common.errors import Unavailable
from matriarch.postgres.config.client_rules import normalize_rules
from matriarch.postgres.config.locale import ClusterLocale
from tests.postgres.pgbox import Box, Member, eventually, wait_streaming
from tests.postgres.pgpooler import Pooler, pair, pooler, service
from tests.support.own_certificates import company_ca, issue_certificate
from tests.unit.postgres.config.samples import GOOD

__all__ = ["pair", "pooler", "service"]

ORDER = "SELECT string_agg(x, ' ' ORDER BY x) FROM unnest(ARRAY['apple', 'Banana', 'Äpfel', 'Zebra']) x"
BY_CODE_POINT = "Banana Zebra apple Äpfel"
BY_DICTIONARY = "Äpfel apple Banana Zebra"
SWEDISH = "apple Banana Zebra Äpfel"


def logs_in(member: Member, options: str) -> bool:
    target = f"hostaddr={member.address} port={member.box.port} dbname=app user=app password=secret {options}"
    try:
        return member.psql("-c", "SELECT 1", connection=target) == "1"
    except subprocess.CalledProcessError:
        return False


async def set_rules(member: Member, *lines: str) -> None:
    await member.server.lifecycle.configure(replace(member.settings, client_rules=normalize_rules(lines)))


async def test_rules_allow_and_reject_clients_but_not_the_operator(box: Box) -> None:
    one = await box.primary()
    postmaster = one.server.postmaster()
    await one.sql("ALTER ROLE postgres PASSWORD 'secret'")
    await one.sql("ALTER ROLE matriarch_backup PASSWORD 'secret'")
    assert not logs_in(one, "sslmode=disable")

    await set_rules(one, *GOOD)
    assert await one.sql("SELECT line_number, error FROM pg_hba_file_rules WHERE error IS NOT NULL") == []

    await set_rules(one, "hostnossl all all 127.0.0.0/8 md5", "host all all all reject")
    await eventually(lambda: logs_in(one, "sslmode=disable"), "a client without TLS is admitted")
    assert not logs_in(one, "sslmode=require")
    assert not logs_in(one, "sslmode=disable user=postgres")
    assert not logs_in(one, "sslmode=disable user=matriarch_backup")
    await box.standby(2, one)
    assert one.server.postmaster() == postmaster


def mount_certificate(member: Member, values: dict[str, str], cluster_ca: str) -> None:
    (member.paths.secret / "server.crt").write_text(values["tls.crt"])
    (member.paths.secret / "server.key").write_text(values["tls.key"])
    (member.paths.secret / "server-ca.crt").write_text(values["ca.crt"] + cluster_ca)


async def test_clients_and_replicas_verify_an_own_certificate_whose_ca_signs_no_logins(
    box: Box, tmp_path: Path
) -> None:
    one = await box.primary()
    two = box.member(2)
    ca = company_ca()
    postmaster = one.server.postmaster()
    cluster_ca = (one.paths.secret / "ca.crt").read_text()
    for member in (one, two):
        mount_certificate(member, issue_certificate(ca, ["db.example.com", "*.orders-members.test.svc"]), cluster_ca)
    (tmp_path / "ca.crt").write_text(ca.certificate)
    verified = f"host=db.example.com sslmode=verify-full sslrootcert={tmp_path}/ca.crt"
    assert await one.server.lifecycle.reload_tls()
    await eventually(lambda: logs_in(one, verified), "the own certificate is served")

    upstream = replace(two.upstream(one), hostname="orders-1.orders-members.test.svc")
    await one.server.slots.ensure_slots({two.slot: None})
    await two.server.cloning.clone(upstream)
    await two.server.lifecycle.start_standby(upstream)
    await wait_streaming(one, two)

    superuser = pki.issue(ca, "postgres", (), datetime.now(UTC), server=False)
    (tmp_path / "client.crt").write_text(superuser.certificate)
    (tmp_path / "client.key").touch(0o600)
    (tmp_path / "client.key").write_text(superuser.key)
    assert not logs_in(one, f"{verified} user=postgres sslcert={tmp_path}/client.crt sslkey={tmp_path}/client.key")

    for name in ("server.crt", "server.key"):
        (one.paths.secret / name).unlink()
    assert await one.server.lifecycle.reload_tls()
    original = f"host=orders-1 sslmode=verify-full sslrootcert={one.paths.secret}/ca.crt"
    await eventually(lambda: logs_in(one, original), "the operator's certificate is served again")
    assert one.server.postmaster() == postmaster


async def test_the_pooler_presents_a_renewed_certificate_and_keeps_its_clients(pooler: Pooler) -> None:
    client = await pooler.connect()
    values = issue_certificate(company_ca(), ["db.example.com"])
    (pooler.folder / "server.crt").write_text(values["tls.crt"])
    (pooler.folder / "server.key").write_text(values["tls.key"])
    await pooler.console.query("RELOAD")
    verifying = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    verifying.check_hostname = False
    verifying.load_verify_locations(cadata=values["ca.crt"])
    login = {"user": "app", "password": "secret", "database": "app"}
    pooler.clients.append(await asyncpg.connect(host="127.0.0.1", port=pooler.port, ssl=verifying, **login))
    assert [await session.fetchval("SELECT 1") for session in (client, pooler.clients[-1])] == [1, 1]


async def test_lc_collate_takes_effect_and_other_databases_sort_by_code_point(box: Box) -> None:
    one = await box.primary()
    await one.sql("CREATE DATABASE us TEMPLATE template0 LC_COLLATE 'en_US.UTF-8'")
    await one.sql("CREATE DATABASE plain TEMPLATE template0")
    # What a restore runs for a database of release 0.3.0 that was created like `us`.
    await one.sql(
        "CREATE DATABASE old TEMPLATE template0 LC_COLLATE 'en_US.UTF-8' "
        "LOCALE_PROVIDER builtin BUILTIN_LOCALE 'C.UTF-8'"
    )
    assert await one.value(ORDER, database="us") == BY_DICTIONARY
    for database in ("app", "plain", "old"):
        assert await one.value(ORDER, database=database) == BY_CODE_POINT
    assert await one.value("SELECT datlocprovider::text FROM pg_database WHERE datname = 'app'") == "b"


@pytest.mark.parametrize(
    ("locale", "order", "encoding"),
    [
        (ClusterLocale("sv_SE.UTF-8"), SWEDISH, "UTF8"),
        (ClusterLocale("de-DE", "icu", "utf-8"), BY_DICTIONARY, "UTF8"),
        (ClusterLocale(encoding="LATIN1"), BY_CODE_POINT, "LATIN1"),
    ],
)
async def test_the_application_database_has_the_locale(
    box: Box, locale: ClusterLocale, order: str, encoding: str
) -> None:
    one = box.member(1, standby_names="")
    await one.server.datadir.initdb(locale)
    await one.server.lifecycle.start_primary()
    await one.server.bootstrap.bootstrap_sql("app", "app", "secret", None)
    assert (await one.value(ORDER), await one.value("SHOW server_encoding")) == (order, encoding)


@pytest.mark.parametrize(
    ("locale", "name"),
    [
        (ClusterLocale("eo_XX.UTF-8"), "eo_XX.UTF-8"),
        (ClusterLocale("xx-YY", "icu"), "xx-YY"),
        (ClusterLocale(encoding="UTF16"), "UTF16"),
    ],
)
async def test_what_the_image_lacks_is_named(box: Box, locale: ClusterLocale, name: str) -> None:
    one = box.member(1)
    with pytest.raises(Unavailable, match=name):
        await one.server.datadir.initdb(locale)
    assert not one.paths.pgdata.exists()
