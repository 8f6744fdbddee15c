"""The commands with NAME. A stand-in for the API server holds the resources, and serves the monitor's documents."""

from __future__ import annotations

import base64
import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import unquote

import msgspec
import pytest

from matriarch.postgres.monitoring import TOKEN_HEADER
from matriarch.reports.forecast import Forecasts
from matriarch.reports.insights import Finding, History, Inspection, MetricPoint, Report
from tests.insights.health.cli import doctor_results, json_output, matriarch

RESOURCES = "/apis/matriarch.dev/v1alpha1/namespaces/prod"
CLUSTER = f"{RESOURCES}/databaseclusters/orders"
SECRET = "/api/v1/namespaces/prod/secrets/orders-insights"
PLAIN = "/api/v1/namespaces/prod/pods/orders-2:9187/proxy/v1"
TLS = "/api/v1/namespaces/prod/pods/https:orders-2:9188/proxy/v1"
FORBIDDEN = 403, {"kind": "Status", "reason": "Forbidden", "message": "forbidden"}
UNREACHABLE = 503, {"kind": "Status", "reason": "ServiceUnavailable", "message": "connection refused"}
FINDING = Finding("blocking-chain", "critical", "process 7", "Blocks", "Commit.", query="UPDATE orders SET a = $1")
REPORT = Report(0, "postgresql", 60, (FINDING,))

Responses = dict[str, tuple[int, Any]]


def as_json(document):
    return msgspec.json.decode(msgspec.json.encode(document))


@pytest.fixture
def api(tmp_path: Path) -> Iterator[tuple[Responses, dict[str, str]]]:
    """Yield the responses by path, which a test may change, and the command's environment."""
    cluster = {"metadata": {"name": "orders", "namespace": "prod"}, "spec": {}, "status": {"primary": "orders-2"}}
    point = MetricPoint(0, "orders-2", volume_used_bytes=99, volume_bytes=100)
    responses: Responses = {
        CLUSTER: (200, cluster),
        SECRET: (200, {"data": {"token": base64.b64encode(b"insights-token").decode()}}),
        f"{TLS}/report": (200, msgspec.to_builtins(REPORT)),
        f"{PLAIN}/report": (200, msgspec.to_builtins(REPORT.without_query_text())),
        f"{PLAIN}/history": (200, msgspec.to_builtins(History(10, (point,)))),
        f"{PLAIN}/inspect/size": (
            200,
            msgspec.to_builtins(Inspection("size", ("name", "sizeBytes"), (("app", 2048),))),
        ),
        f"{RESOURCES}/backups": (200, {"metadata": {"resourceVersion": "1"}, "items": []}),
        f"{RESOURCES}/restores": FORBIDDEN,
        f"{RESOURCES}/migrations": FORBIDDEN,
    }

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            path = unquote(self.path.partition("?")[0])
            status, body = responses.get(path, (404, {"kind": "Status", "reason": "NotFound"}))
            token = "insights-token" if path.startswith(TLS) else None
            if (self.headers["Authorization"], self.headers[TOKEN_HEADER]) != ("Bearer user-token", token):
                status = 401
                body = {"reason": "Unauthorized", "message": "Wrong token."}
            self.send_response(status)
            self.end_headers()
            self.wfile.write(body if isinstance(body, bytes) else json.dumps(body).encode())

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        kubeconfig = {
            "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test", "namespace": "prod"}}],
            "clusters": [{"name": "test", "cluster": {"server": f"http://127.0.0.1:{server.server_port}"}}],
            "users": [{"name": "test", "user": {"token": "user-token"}}],
        }
        (tmp_path / "kubeconfig").write_text(json.dumps(kubeconfig))
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield responses, {"KUBECONFIG": str(tmp_path / "kubeconfig"), "DATABASE_URL": "file:ignored.db"}
        server.shutdown()


def test_query_text_is_shown_to_a_caller_who_may_read_the_secret(api):
    assert json_output("insights", "orders", expect=1, **api[1]) == as_json(REPORT)


@pytest.mark.parametrize(
    ("secret", "hint"),
    [(FORBIDDEN, "orders-insights"), ((200, {"data": {"token": "b2xk"}}), "Wrong token")],
    ids=["forbidden", "outdated"],
)
def test_other_callers_get_the_report_without_query_text(api, secret, hint):
    responses, environment = api
    responses[SECRET] = secret
    report = json_output("insights", "orders", expect=1, **environment)
    assert (report["hasQueryText"], report["findings"][0]["query"]) == (False, None)
    assert hint in report["notes"][0]


def test_a_sqlite_cluster_uses_the_plain_port_even_when_it_is_not_ready(api):
    responses, environment = api
    responses[CLUSTER][1].update(spec={"engine": "sqlite"}, status={"instanceStatuses": [{"name": "orders-2"}]})
    assert json_output("insights", "orders", expect=1, **environment) == as_json(REPORT.without_query_text())


@pytest.mark.parametrize(
    ("response", "code", "shown"),
    [
        (None, 0, "2.0 KiB"),
        (FORBIDDEN, 1, "pods/proxy"),
        (UNREACHABLE, 4, "[MonitorUnavailable]"),
        ((503, {"reason": "SourceUnavailable", "message": "a\x1bb"}), 4, "a?b [SourceUnavailable]"),
        ((200, b"<html>"), 4, "[MonitorUnavailable]"),
    ],
)
def test_inspect(api, response, code, shown):
    responses, environment = api
    responses[f"{PLAIN}/inspect/size"] = response or responses[f"{PLAIN}/inspect/size"]
    assert shown in matriarch("inspect", "size", "orders", expect=code, **environment)


def test_forecast(api):
    responses, environment = api
    responses[f"{PLAIN}/forecast"] = 200, as_json(Forecasts(0, findings=(FINDING,)))
    assert json_output("forecast", "orders", expect=1, **environment) == responses[f"{PLAIN}/forecast"][1]


def test_doctor_checks_all_areas_although_one_is_forbidden(api):
    results = doctor_results("orders", expect=1, **api[1])
    assert results["migrations/access"] == results["backups/logs"] == results["performance/locks"] == "fail"
    assert (results["performance/resources"], results["replication/nodes"]) == ("warn", "warn")  # It has no status.
