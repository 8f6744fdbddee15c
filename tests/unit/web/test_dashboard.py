"""The dashboard's static files: what is served, with which headers, and what the scripts never do."""

from __future__ import annotations

import re

from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from matriarch.web import dashboard


async def test_every_file_is_served_with_the_policy_and_can_be_revalidated() -> None:
    app = web.Application()
    dashboard.add_routes(app)
    files = [path for path in dashboard.STATIC.rglob("*") if path.is_file()]
    async with TestClient(TestServer(app)) as client:
        for path in files:
            url = "/" if path.name == "index.html" else f"/static/{path.relative_to(dashboard.STATIC)}"
            response = await client.get(url)
            assert await response.read() == path.read_bytes()
            policy = dict(rule.split(maxsplit=1) for rule in response.headers["Content-Security-Policy"].split("; "))
            assert set(policy.values()) == {"'none'", "'self'", "'script'"}
            assert policy["default-src"] == policy["frame-ancestors"] == policy["trusted-types"] == "'none'"
            assert (await client.get(url, headers={"If-None-Match": response.headers["ETag"]})).status == 304
        assert (await client.get("/static/..%2F__init__.py")).status == 404


def test_no_script_parses_markup_or_code() -> None:
    sinks = re.compile(r"innerHTML|outerHTML|insertAdjacentHTML|document\.write|\beval\(|new Function")
    scripts = list(dashboard.STATIC.rglob("*.js"))
    assert scripts
    assert [path.name for path in scripts if sinks.search(path.read_text())] == []
