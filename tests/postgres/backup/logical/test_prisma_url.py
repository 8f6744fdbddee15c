"""Prisma's DATABASE_URL works unchanged with --url and --to, over a socket and over TLS."""

from __future__ import annotations

import socket
from collections.abc import Iterator
from pathlib import Path

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import BestAvailableEncryption, load_pem_private_key, pkcs12

from matriarch.common.errors import Refused
from matriarch.sql.server import Server
from tests.postgres.backup.bed import KEY, Postgres, in_loop
from tests.postgres.backup.commands import matriarch
from tests.postgres.pgbox import CertificateAuthority

POOL = "schema=shop&connection_limit=5&pool_timeout=2&connect_timeout=15&socket_timeout=5&pgbouncer=true"


@pytest.fixture(scope="module")
def secure(tools: Path, short_folder: Path) -> Iterator[Postgres]:
    """A server that accepts TCP connections only with TLS and a client certificate."""
    server = Postgres(short_folder / "prisma").create()
    folder = server.folder
    ca = CertificateAuthority()
    try:
        server.sql("CREATE DATABASE app")
        server.sql("CREATE SCHEMA shop", "CREATE TABLE shop.t AS SELECT generate_series(1, 100) i", database="app")
        server.stop()
        ca.issue("postgres", folder)
        CertificateAuthority().issue("other", folder / "other")
        key = load_pem_private_key((folder / "tls.key").read_bytes(), None)
        certificate = x509.load_pem_x509_certificate((folder / "tls.crt").read_bytes())
        identity = pkcs12.serialize_key_and_certificates(b"me", key, certificate, None, BestAvailableEncryption(b"pw"))
        (folder / "identity.p12").write_bytes(identity)
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            server.port = probe.getsockname()[1]
        with (folder / "data" / "postgresql.conf").open("a") as file:
            file.write(
                f"listen_addresses = '127.0.0.1'\nport = {server.port}\nssl = on\nssl_ca_file = '{folder}/ca.crt'\n"
                f"ssl_cert_file = '{folder}/tls.crt'\nssl_key_file = '{folder}/tls.key'\n"
            )
        (folder / "data" / "pg_hba.conf").write_text("local all all trust\nhostssl all all 127.0.0.1/32 cert\n")
        yield server.start()
    finally:
        server.stop()


def tls_url(server: Postgres, parameters: str) -> str:
    identity = f"sslidentity={server.folder}/identity.p12&sslpassword=pw"
    return f"postgresql://postgres@127.0.0.1:{server.port}/app?{POOL}&{identity}&{parameters}"


def test_backup_compare_and_restore(secure: Postgres, target: Postgres, tmp_path: Path) -> None:
    (tmp_path / "key").write_text(KEY.secret.hex())
    store = ("--store", str(tmp_path / "store"), "--key-file", str(tmp_path / "key"))
    (tmp_path / "store").mkdir()
    url = tls_url(secure, f"sslaccept=strict&sslcert={secure.folder}/ca.crt")
    to = f"postgresql://postgres@localhost/app?host={target.folder}&{POOL}&options=-c%20work_mem%3D5MB"
    matriarch("backup", "--url", url, *store)
    matriarch("verify", "--url", url, *store)
    matriarch("restore", "--to", to, *store)
    assert target.sql("SELECT count(*) FROM shop.t", database="app") == [(100,)]


def show_setting(url: str, setting: str) -> str:
    async def run() -> str:
        async with Server.from_url(url).session("app", name="test") as session:
            return await session.fetchval(f"SHOW {setting}")

    return in_loop(run())


@pytest.mark.parametrize("parameters", ["sslaccept=strict", "sslaccept=strict&sslcert={ca}", "sslcert={ca}"])
def test_an_untrusted_server_is_refused(secure: Postgres, parameters: str) -> None:
    with pytest.raises(Refused) as error:
        show_setting(tls_url(secure, parameters.format(ca=secure.folder / "other" / "ca.crt")), "ssl")
    assert error.value.reason == "CredentialsRefused"


def test_accept_invalid_certs_and_options(secure: Postgres) -> None:
    parameters = f"sslaccept=accept_invalid_certs&sslcert={secure.folder}/other/ca.crt&options=-c%20work_mem%3D5MB"
    assert show_setting(tls_url(secure, parameters), "work_mem") == "5MB"
