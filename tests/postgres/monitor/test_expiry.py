"""The metrics behind the alerts for sequences and certificates."""

import pytest
from cryptography import x509

SEQUENCES = """DO $$ BEGIN
    SET ROLE app;
    CREATE TABLE small (id smallserial); PERFORM setval('small_id_seq', 16384);
    CREATE TABLE narrow (id integer); CREATE SEQUENCE wide OWNED BY narrow.id; PERFORM setval('wide', 2000000000);
    CREATE SEQUENCE cycling MAXVALUE 10 CYCLE; PERFORM setval('cycling', 10);
    CREATE SEQUENCE unused;
    RESET ROLE;
    CREATE SEQUENCE forbidden; PERFORM nextval('forbidden');
END $$"""


async def test_sequences_and_the_certificate(primary, start_monitor):
    await primary.sql(SEQUENCES, database="app")

    scrape = await start_monitor(primary).scrape(lambda scrape: scrape.values("matriarch_sequence_used_ratio"))

    used = {s.labels["sequence"]: s.value for s in scrape.samples if s.name == "matriarch_sequence_used_ratio"}
    assert used == pytest.approx({"small_id_seq": 0.5, "wide": 0.931}, abs=0.001)
    certificate = x509.load_pem_x509_certificate((primary.paths.secret / "tls.crt").read_bytes())
    assert scrape.value("matriarch_certificate_expiry_timestamp_seconds") == certificate.not_valid_after_utc.timestamp()
    assert scrape.value("pg_exporter_last_scrape_error") == 0
