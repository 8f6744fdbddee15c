"""The monitor's /v1 routes, who may see query text, and the exchange of history between instances."""

from __future__ import annotations

import shutil
import ssl
from pathlib import Path

import pytest

from matriarch.postgres.monitoring import TOKEN_HEADER
from tests.postgres.pgbox import CertificateAuthority, eventually

pytestmark = pytest.mark.timeout(240)


def client_context(trusted: Path, identity: Path | None = None) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(trusted / "ca.crt")
    if identity:
        context.load_cert_chain(identity / "tls.crt", identity / "tls.key")
    return context


async def test_only_the_token_gives_query_text(primary, start_monitor):
    monitor = start_monitor(primary)
    tls = client_context(primary.paths.secret)
    await primary.sql("SELECT pg_sleep(0.2) AS a_private_name")
    assert (await monitor.get("/v1/report", tls=tls, headers={TOKEN_HEADER: ""}))[0] == 401
    (primary.paths.run / "token").write_text("right\n")
    for headers in ({}, {TOKEN_HEADER: "wrong"}, {TOKEN_HEADER: "é"}):
        status, error = await monitor.get("/v1/report", tls=tls, headers=headers)
        assert (status, error["reason"]) == (401, "Unauthorized")

    async def has_the_query() -> bool:
        await primary.sql("SELECT pg_sleep(0.2) AS a_private_name")
        status, report = await monitor.get("/v1/report", tls=tls, headers={TOKEN_HEADER: "right"})
        assert status == 200, report
        return report["hasQueryText"] and "a_private_name" in str(report)

    await eventually(has_the_query, "the report names the query")
    status, report = await monitor.get("/v1/report", headers={TOKEN_HEADER: "right"})
    assert (status, report["hasQueryText"]) == (200, False)
    assert report["queries"]
    assert "a_private_name" not in str(report)
    for options, has_text in (({}, False), ({"tls": tls}, True)):
        _, listed = await monitor.get("/v1/queries?range=24h", headers={TOKEN_HEADER: "right"}, **options)
        assert ("a_private_name" in str(listed)) == has_text
        _, activity = await monitor.get("/v1/activity", headers={TOKEN_HEADER: "right"}, **options)
        assert activity["hasQueryText"] == has_text
    status, inspection = await monitor.get("/v1/inspect/size")
    assert (status, inspection["topic"]) == (200, "size")


async def test_bad_requests_and_a_renewed_certificate(primary, start_monitor):
    monitor = start_monitor(primary)
    for path, expected in {
        "/": 404,
        "/v1/inspect/report": 404,
        "/v1/history/rows": 404,
        "/v1/history?seconds=soon": 400,
        "/v1/history?seconds=nan": 400,
        "/v1/history?seconds=-1": 400,
        "/v1/history?seconds=1e99": 200,
    }.items():
        assert (await monitor.get(path))[0] == expected, path
    assert (await monitor.get("/metrics", headers={"Padding": "x" * 20_000}))[0] == 400

    assert (await monitor.get("/metrics", tls=client_context(primary.paths.secret)))[0] == 401
    CertificateAuthority().issue(primary.instance, primary.paths.secret)
    assert (await monitor.get("/metrics", tls=client_context(primary.paths.secret)))[0] == 401


async def test_a_new_instance_gets_the_history_of_one_that_is_lost(box, primary, start_monitor):
    replica = await box.standby(2, primary, standby_names="", preload=primary.settings.preload)
    first = start_monitor(primary, peers={replica.instance: replica.address})
    second = start_monitor(replica, peers={primary.instance: primary.address})

    async def knows_both(monitor) -> bool:
        _, history = await monitor.get("/v1/history?seconds=600")
        return {primary.instance, replica.instance} <= {point["instance"] for point in history["points"]}

    await eventually(lambda: knows_both(second), "the replica has the primary's history")
    box.ca.issue("matriarch_pooler", box.root / "pooler")
    as_pooler, as_peer = (
        client_context(primary.paths.secret, path) for path in (box.root / "pooler", replica.paths.secret)
    )
    assert (await first.get("/v1/history/rows", tls=as_pooler))[0] == 401
    assert (await first.get("/v1/report", tls=as_peer))[0] == 401
    assert [(await first.get("/v1/activity", tls=context))[0] for context in (as_pooler, as_peer)] == [401, 200]

    first.stop()
    assert any(primary.instance in skip["check"] for skip in (await second.get("/v1/report"))[1]["skipped"])
    primary.kill()
    shutil.rmtree(primary.paths.volume / "monitor")
    first = start_monitor(primary, peers={replica.instance: replica.address})
    await eventually(lambda: knows_both(first), "the history has returned")
