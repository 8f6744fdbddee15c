"""Kopf's own client makes these requests, so the tests fail if a new version words its records differently."""

import logging
import socket

import aiohttp
import kopf
import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from kopf._cogs.clients import api, auth, errors, watching
from kopf._cogs.structs.references import Selector
from kopf._core.reactor import observation

from matriarch.controller import kopf_log


@pytest.fixture(autouse=True)
def _filtered():
    kopf_log.install_filter()


async def fail_twice(url, logger):
    settings = kopf.OperatorSettings()
    settings.networking.error_backoffs = [0]
    context = auth.APIContext(kopf.ConnectionInfo(server=url))
    try:
        with pytest.raises((errors.APIError, aiohttp.ClientError)):
            await api.request("get", "/apis", settings=settings, context=context, logger=logger)
    finally:
        await context.close()


async def request_answered_with(status, body):
    async def respond(_):
        if isinstance(body, str):
            return web.Response(status=status, text=body)
        return web.json_response({"kind": "Status", **body}, status=status)

    application = web.Application()
    application.router.add_get("/apis", respond)
    async with TestServer(application, host="127.0.0.1") as server:
        url = f"http://127.0.0.1:{server.port}"
        await fail_twice(url, watching.logger)
    return f"GET {url}/apis"


def logged(caplog):
    return [(record.levelno, record.getMessage()) for record in caplog.records if record.name.startswith("kopf")]


@pytest.mark.parametrize(
    ("status", "body", "cause"),
    [
        (403, {"message": "backups is forbidden"}, "backups is forbidden (403)"),
        (429, {"message": "too many requests"}, "too many requests (429)"),
        (502, "100% of the servers are down", "100% of the servers are down (502)"),
        (503, "", "no reason given (503)"),
    ],
)
async def test_refused_request_is_logged_with_its_cause(caplog, status, body, cause):
    request = await request_answered_with(status, body)
    assert logged(caplog) == [
        (logging.WARNING, f"{request}: {cause}; attempt 1/2, retrying"),
        (logging.ERROR, f"{request}: {cause}; attempt 2/2, giving up"),
    ]


async def test_wait_for_a_new_crd_is_logged_only_if_it_does_not_end(caplog):
    request = await request_answered_with(429, {"message": "storage is (re)initializing"})
    assert logged(caplog) == [(logging.ERROR, f"{request}: storage is (re)initializing (429); attempt 2/2, giving up")]


async def test_failed_connection_is_logged_with_its_cause(caplog):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        await fail_twice(f"http://{address}", observation.logger)
    cause = f"GET http://{address}/apis: cannot connect to {address}: Connection refused"
    assert logged(caplog)[0] == (logging.WARNING, f"{cause}; attempt 1/2, retrying")


def test_missing_crd_is_not_reported_twice(caplog):
    observation._disable_mismatched_selectors(resources=set(), selectors=[Selector("matriarch.dev", "backups")])
    observation.logger.warning("another warning")
    assert logged(caplog) == [(logging.WARNING, "another warning")]
