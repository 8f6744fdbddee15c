"""The monitor's HTTP routes, and who may call them."""

from __future__ import annotations

import asyncio
import hmac
from http import HTTPStatus
from pathlib import Path

import msgspec

from matriarch.common.cache import Cached
from matriarch.common.errors import MatriarchError, Refused
from matriarch.common.exposition import CONTENT_TYPE
from matriarch.insights.history import RETENTION_SECONDS, HistoryStore
from matriarch.insights.postgresql.long_statements import long_statements
from matriarch.monitor.analysis import TOPICS, Analyses
from matriarch.monitor.engine import Engine
from matriarch.monitor.forecasts import LatestForecasts
from matriarch.monitor.http import Request, Response, error_response, json_response
from matriarch.monitor.peers import ROWS_PATH, oldest_on_peers
from matriarch.monitor.settings import Settings
from matriarch.monitor.tls import Certificates
from matriarch.monitor.volume import add_volume_metrics
from matriarch.postgres.monitoring import TOKEN_HEADER
from matriarch.reports.activity import ACTIVITY_PATH, QUERIES_PATH, QUERY_RANGES, Activity, QueryList
from matriarch.reports.insights import Finding, Report

SCRAPE_MAX_AGE = 1.0  # seconds
ACTIVITY_MAX_AGE = 0.5  # seconds
DEFAULT_HISTORY_SECONDS = "3600"
_INSPECT = "/v1/inspect/"


class Routes:
    def __init__(self, settings: Settings, engine: Engine, history: HistoryStore, certificates: Certificates) -> None:
        self._settings = settings
        self._engine = engine
        self._history = history
        self._activity = Cached(engine.source.activity, ACTIVITY_MAX_AGE)
        self._peers = Cached(lambda: oldest_on_peers(settings, certificates), ACTIVITY_MAX_AGE)
        self._analyses = Analyses(settings)
        self.forecasts = LatestForecasts(self._analyses, history)
        self._scrape = Cached(self._render_metrics, SCRAPE_MAX_AGE)
        self._reading_history = asyncio.Lock()

    async def plain(self, request: Request) -> Response:
        """Handle a request on the plain port, which never shows query text."""
        return await self._route(request, with_query_text=False)

    async def protected(self, request: Request) -> Response:
        """Handle a request on the TLS port. A peer's certificate gives access only to history rows and activity."""
        has_token = self._has_token(request)
        is_peer = request.client_name in self._settings.config.peers
        if request.path == ROWS_PATH and (has_token or is_peer):
            return json_response(await asyncio.to_thread(self._history.export_rows, request.query.get("cursor", "")))
        if not has_token and not (is_peer and request.path == ACTIVITY_PATH):
            message = f"Send the token of the cluster's insights Secret in the header {TOKEN_HEADER}."
            return error_response(HTTPStatus.UNAUTHORIZED, "Unauthorized", message)
        return await self._route(request, with_query_text=True)

    def _has_token(self, request: Request) -> bool:
        try:
            token = Path(self._settings.config.token_file).read_bytes().strip()
        except OSError:
            return False
        sent = request.headers.get(TOKEN_HEADER.lower(), "").encode("latin-1")
        return bool(token) and hmac.compare_digest(token, sent)

    async def _route(self, request: Request, *, with_query_text: bool) -> Response:
        path = request.path
        try:
            if path == "/metrics":
                return Response(await self._scrape.get(), content_type=CONTENT_TYPE)
            if path == "/v1/history":
                return await self._read_history(request.query.get("seconds", DEFAULT_HISTORY_SECONDS))
            if path == "/v1/forecast":
                return json_response(await self.forecasts.document())
            if path in ("/v1/report", ACTIVITY_PATH, QUERIES_PATH):
                document = await self._read_with_query_text(request)
                return json_response(document if with_query_text else document.without_query_text())
            if path.startswith(_INSPECT) and path.removeprefix(_INSPECT) in TOPICS:
                return json_response(await self._analyses.document(path.removeprefix(_INSPECT)))
        except MatriarchError as error:
            status = HTTPStatus.CONFLICT if isinstance(error, Refused) else HTTPStatus.SERVICE_UNAVAILABLE
            return error_response(status, getattr(error, "reason", "Unavailable"), str(error))
        message = f"The routes are /metrics, /v1/{{report,activity,queries,forecast,history}} and {_INSPECT}TOPIC."
        return error_response(HTTPStatus.NOT_FOUND, "NotFound", message)

    async def _read_with_query_text(self, request: Request) -> Report | Activity | QueryList:
        if request.path == ACTIVITY_PATH:
            return await self._activity.get()
        if request.path == QUERIES_PATH:
            if (name := request.query.get("range", "1h")) not in QUERY_RANGES:
                raise Refused(f"`range` must be one of {', '.join(QUERY_RANGES)}.", reason="BadRequest")
            return msgspec.convert(await self._analyses.document(f"queries-{name}"), QueryList)
        document, peers = await asyncio.gather(self._analyses.document("report"), self._peers.get())
        forecasts = [msgspec.convert(finding, Finding) for finding in await self.forecasts.findings()]
        findings = [*forecasts, *long_statements(peers.statements)]
        return msgspec.convert(document, Report).with_findings(findings).with_skipped(peers.skipped)

    async def _read_history(self, text: str) -> Response:
        try:
            seconds = float(text)
        except ValueError:
            seconds = 0
        if not seconds > 0:
            return error_response(HTTPStatus.BAD_REQUEST, "BadRequest", "`seconds` must be a positive number.")
        async with self._reading_history:  # one at a time, to bound memory
            return json_response(await self._engine.source.history(min(seconds, RETENTION_SECONDS)))

    async def _render_metrics(self) -> bytes:
        metrics = await self._engine.collect()
        add_volume_metrics(metrics, self._settings.volume_usage())
        await self.forecasts.add_metrics(metrics)
        return metrics.render().encode()
