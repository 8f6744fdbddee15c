"""The page with which a shared `matriarch serve` refuses a browser that has not signed in.

No other file can be loaded yet, so the page includes its script, the dashboard's styles and the logo.
"""

from __future__ import annotations

import base64
import hashlib
from functools import cache
from pathlib import Path
from string import Template

from aiohttp import web

from matriarch.web import dashboard

_FILES = Path(__file__).with_name("static")
_STYLES = ("theme.css", "layout.css", "components.css")


def sign_in_response() -> web.Response:
    page, policy = _page_and_policy()
    headers = {"Content-Security-Policy": policy, "Cache-Control": "no-store", "WWW-Authenticate": "Bearer"}
    return web.Response(status=401, text=page, content_type="text/html", headers=dashboard.HEADERS | headers)


@cache
def _page_and_policy() -> tuple[str, str]:
    script = (_FILES / "sign-in.js").read_text("utf-8")
    style = "".join((dashboard.STATIC / "styles" / name).read_text("utf-8") for name in _STYLES)
    logo = base64.b64encode((dashboard.STATIC / "logo.svg").read_bytes()).decode()
    template = Template((_FILES / "sign-in.html").read_text("utf-8"))
    page = template.substitute(script=script, style=style, logo=f"data:image/svg+xml;base64,{logo}")
    return page, dashboard.content_security_policy(
        script=_hash_source(script), style=_hash_source(style), image="data:"
    )


def _hash_source(text: str) -> str:
    return f"'sha256-{base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()}'"
