"""The agent's HTTP API: mutual TLS on port 7443 for the controller and peers, plain HTTP on 7080 for probes.

The client certificate identifies the caller as an instance of this cluster or as the controller.
"""

from __future__ import annotations

import json
import logging
import time
from collections.abc import Awaitable, Callable
from typing import Any

from aiohttp import web

from matriarch.agent.election import candidate, voting
from matriarch.agent.election.takeover import take_over
from matriarch.agent.instance import Instance
from matriarch.agent.peers import PORT
from matriarch.agent.primary import switchover_routing, upstream
from matriarch.agent.primary.demotion import check_switchover_target
from matriarch.agent.primary.successors import is_healthy_voter
from matriarch.agent.probes import PORT as PROBES
from matriarch.agent.probes import serve_probes
from matriarch.agent.standby.reconnect import reconnect
from matriarch.agent.status import instance_status, is_counted, is_ready
from matriarch.agent.tls import Tls, common_name
from matriarch.agent.volume.archiving import store_record
from matriarch.agent.volume.summarizer_lag import SummarizerLag
from matriarch.common.errors import MatriarchError, Refused, Unavailable
from matriarch.decide.ha.member import Member
from matriarch.kube.errors import Forbidden
from matriarch.postgres.conninfo import slot_name
from matriarch.postgres.lsn import format_lsn

log = logging.getLogger(__name__)

CONTROLLER = "matriarch-controller"
MAX_BODY = 64 * 1024

Handler = Callable[[web.Request, dict[str, Any]], Awaitable[dict[str, Any]]]


class Api:
    """The request handlers. Longer work continues in the background, triggered by an event or a field of `Instance`."""

    def __init__(
        self,
        instance: Instance,
        tls: Tls,
        *,
        elect: Callable[[], None],
        won: Callable[[candidate.ElectionResult], None],
        switchover: Callable[[Member], None],
        restart: Callable[[], None],
    ) -> None:
        self._instance = instance
        self._tls = tls
        self._elect = elect
        self._won = won
        self._switchover = switchover
        self._restart = restart
        self._summaries = SummarizerLag(instance.server.queries.summarizer_lag)
        self._runner: web.AppRunner | None = None
        self._probes: web.AppRunner | None = None

    async def start(self) -> None:
        app = web.Application(client_max_size=MAX_BODY)
        app.add_routes(
            [
                web.get("/v1/status", self._handle(self.status)),
                web.get("/v1/ping", self._handle(self.ping)),
                web.post("/v1/prevote", self._handle(self.prevote, peers_only=True)),
                web.post("/v1/promise", self._handle(self.promise, peers_only=True)),
                web.post("/v1/lead", self._handle(self.lead, peers_only=True)),
                web.post("/v1/expect", self._handle(self.expect, peers_only=True)),
                web.post("/v1/join", self._handle(self.join, peers_only=True)),
                web.post("/v1/upstream", self._handle(self.upstream, peers_only=True)),
                web.post("/v1/elect", self._handle(self.elect)),
                web.post("/v1/switchover", self._handle(self.switchover)),
                web.post("/v1/takeover", self._handle(self.takeover)),
                web.post("/v1/restart", self._handle(self.restart)),
                web.post("/v1/reconnect", self._handle(self.reconnect)),
                web.post("/v1/segment", self._handle(self.segment)),
                web.post("/v1/record", self._handle(self.record)),
            ]
        )
        self._runner = web.AppRunner(app, access_log=None)
        await self._runner.setup()
        await web.TCPSite(self._runner, port=PORT, ssl_context=self._tls.server, reuse_address=True).start()
        self._probes = await serve_probes(self._ready, PROBES)

    async def close(self) -> None:
        await self._summaries.close()
        if self._probes is not None:
            await self._probes.cleanup()
        if self._runner is not None:
            await self._runner.cleanup()

    def _handle(
        self, call: Handler, *, peers_only: bool = False
    ) -> Callable[[web.Request], Awaitable[web.StreamResponse]]:
        async def handler(request: web.Request) -> web.StreamResponse:
            try:
                self._authorize(request, peers_only)
                raw = await request.read()
                body = json.loads(raw) if raw else {}
                if not isinstance(body, dict):
                    raise TypeError("the request body is not a JSON object")
                return web.json_response(await call(request, body), status=202 if request.method == "POST" else 200)
            except Refused as e:
                return web.json_response({"reason": e.reason, "message": str(e)}, status=409)
            except Forbidden as e:
                return web.json_response({"reason": "Forbidden", "message": str(e)}, status=403)
            except (KeyError, ValueError, TypeError) as e:
                return web.json_response({"reason": "BadRequest", "message": f"{type(e).__name__}: {e}"}, status=400)
            except MatriarchError as e:
                return web.json_response({"reason": "Unavailable", "message": str(e)}, status=503)

        return handler

    def _authorize(self, request: web.Request, peers_only: bool) -> None:
        name = _caller(request)
        cluster, _, number = name.rpartition("-")
        if cluster == self._instance.env.cluster and number.isdecimal():
            return
        if name == CONTROLLER and not peers_only:
            return
        raise Forbidden(f"{name or 'a caller without a certificate'} is not allowed to call this endpoint", status=403)

    # --- handlers -----------------------------------------------------------------------------------------------

    async def status(self, request: web.Request, _: dict[str, Any]) -> dict[str, Any]:
        status = await instance_status(self._instance)
        if _caller(request) == CONTROLLER and status["role"] != "none":
            status["summaries_behind_bytes"] = self._summaries.behind()
        return status

    async def prevote(self, _: web.Request, body: dict[str, Any]) -> dict[str, Any]:
        if body.get("test_health"):
            return {"healthy": await is_healthy_voter(self._instance)}
        return await voting.prevote(self._instance, int(body["epoch"]))

    async def promise(self, _: web.Request, body: dict[str, Any]) -> dict[str, Any]:
        return await voting.promise(self._instance, int(body["epoch"]), to_another=True)

    async def lead(self, _: web.Request, body: dict[str, Any]) -> dict[str, Any]:
        won = await candidate.complete_handed_over_election(self._instance, body)
        self._won(won)
        return {"epoch": won.epoch}

    async def expect(self, _: web.Request, body: dict[str, Any]) -> dict[str, Any]:
        return await switchover_routing.expect_clients(self._instance, int(body["epoch"]), ends=bool(body.get("ends")))

    async def ping(self, _: web.Request, __: dict[str, Any]) -> dict[str, Any]:
        return {}

    async def join(self, _: web.Request, body: dict[str, Any]) -> dict[str, Any]:
        """Create the member's replication slot before it clones, so that no WAL is recycled during the clone."""
        instance = self._instance
        member = Member(*body["member"])
        if not instance.is_upstream:
            raise Unavailable(f"{instance.env.instance} is not the primary")
        if instance.config is None or member.instance not in instance.config.instances:
            raise Refused(f"{member.instance} is not an instance of the cluster's spec", reason="NotWanted")
        if body.get("again"):
            upstream.grant_clone_permit(instance, member.instance)
        if body.get("done"):
            instance.primary.clone_permits.pop(member.instance, None)
        slots: dict[str, int | None] = {slot_name(i): None for i in instance.other_instances}
        await instance.server.slots.ensure_slots(slots)
        if body.get("clones") and (status := instance.postgres.status) is not None:
            # The clone needs no earlier WAL, and its own checkpoint would invalidate a slot that is near the limit.
            await instance.server.slots.ensure_slots(slots | {slot_name(member.instance): status.position.lsn})
        return {"slot": slot_name(member.instance)}

    async def upstream(self, _: web.Request, body: dict[str, Any]) -> dict[str, Any]:
        name = str(body["instance"])
        frozen = bool(body.get("frozen"))
        return await upstream.report_upstream(
            self._instance, name, frozen=frozen, address=str(body.get("address") or "")
        )

    async def elect(self, _: web.Request, body: dict[str, Any]) -> dict[str, Any]:
        log.info("election check requested: %s", body.get("reason"))
        self._elect()
        return {}

    async def switchover(self, _: web.Request, body: dict[str, Any]) -> dict[str, Any]:
        if self._instance.primary.switchover.get("state") == "running":
            raise Refused(
                f"a switchover to {self._instance.primary.switchover['to']} is in progress; wait until it finishes",
                reason="Running",
            )
        target = await check_switchover_target(self._instance, str(body["to"]))
        self._switchover(target)
        return {"to": target.instance}

    async def takeover(self, _: web.Request, body: dict[str, Any]) -> dict[str, Any]:
        return {"epoch": await take_over(self._instance, int(body["epoch"]))}

    async def restart(self, _: web.Request, body: dict[str, Any]) -> dict[str, Any]:
        instance = self._instance
        if instance.is_holder and not body.get("in_place"):
            raise Refused(
                f"{instance.env.instance} is the primary; switch over first, or restart it in place", reason="Primary"
            )
        if instance.busy or instance.server_role in ("stopped", "starting"):
            raise Refused(f"{instance.env.instance} is {instance.busy or instance.server_role}", reason="Busy")
        # Otherwise a restart is in progress and the caller's next poll repeated the request.
        if not instance.postgres.restart_pending:
            self._restart()
        return {}

    async def reconnect(self, _: web.Request, __: dict[str, Any]) -> dict[str, Any]:
        await reconnect(self._instance)
        return {}

    async def segment(self, _: web.Request, __: dict[str, Any]) -> dict[str, Any]:
        """Switch to a new WAL segment, for a point-in-time recovery to a very recent target.

        Every transaction committed before `at` precedes `lsn`. That WAL is archived immediately instead of within
        a minute.
        """
        instance = self._instance
        if not instance.is_holder:
            raise Refused(f"{instance.env.instance} is not the primary", reason="NotPrimary")
        if not instance.volume.archive or instance.volume.archive.get("error"):
            raise Refused(f"{instance.env.instance} is not archiving WAL", reason="NotArchiving")
        # Read the clock first; commit timestamps use the same one.
        at, status = (
            time.time(),
            await instance.poll_postgres(),
        )
        if status is None or status.in_recovery:
            raise Unavailable(f"{instance.env.instance} does not accept writes yet")
        return {"at": at, "timeline": status.timeline, "lsn": format_lsn(await instance.server.quorum.end_segment())}

    async def record(self, request: web.Request, body: dict[str, Any]) -> dict[str, Any]:
        """Store the record of a restore point beside this member's WAL."""
        if _caller(request) != CONTROLLER:
            raise Forbidden("only the controller records restore points", status=403)
        await store_record(str(body["record"]))
        return {}

    def _ready(self) -> tuple[bool, str]:
        instance = self._instance
        if is_ready(instance) and not is_counted(instance):
            return False, "the replica is catching up and is not a voter yet"
        return is_ready(instance), instance.report.reason or instance.gate.reason


def _caller(request: web.Request) -> str:
    """Return the common name of the caller's certificate, or an empty string if there is none."""
    transport = request.transport
    return common_name(transport.get_extra_info("peercert") if transport is not None else None)
