"""Let `matriarch dashboard` find the running `matriarch serve` of a database.

The server saves its port and its key in a file that only its user can read, because its output may go to a journal.
The file outlives the server, and another user may then take the port. The server therefore proves itself with a second
secret from that file, which a caller never sends.
"""

from __future__ import annotations

import secrets
from dataclasses import dataclass

import aiohttp
import msgspec
from aiohttp import web

from matriarch.common.records import SecretDocument
from matriarch.local import last_results
from matriarch.local.outcomes import load_result
from matriarch.serve.access import LAUNCH_PATH, Access, dashboard_link
from matriarch.web.errors import json_response

TIMEOUT = 10.0  # seconds
_RECORD = "serve"


class _Record(SecretDocument):
    port: int
    key: str
    proof: str


@dataclass(frozen=True, slots=True, repr=False)
class Links:
    to_print: str
    for_browser: str


class Announcement:
    def __init__(self, access: Access) -> None:
        self._access = access
        self._proof = secrets.token_urlsafe(32)

    def save(self, url: str, port: int) -> None:
        last_results.save(url, _RECORD, msgspec.to_builtins(_Record(port, self._access.key, self._proof)))

    async def answer(self, request: web.Request) -> web.Response:
        self._access.require(request)
        return json_response({"proof": self._proof, "link": self._access.new_launch_link()})


async def find_serve(url: str) -> Links | None:
    """Return the links to the dashboard of this user's `serve` for the database, or None if none answers."""
    if (record := load_result(url, _RECORD, _Record)) is None:
        return None
    origin = f"http://localhost:{record.port}"
    headers = {"Authorization": f"Bearer {record.key}"}
    try:
        async with (
            aiohttp.ClientSession(timeout=aiohttp.ClientTimeout(TIMEOUT)) as session,
            session.post(origin + LAUNCH_PATH, json={}, headers=headers, allow_redirects=False) as response,
        ):
            answer = await response.json()
    except (aiohttp.ClientError, TimeoutError, ValueError):
        return None
    if not isinstance(answer, dict) or answer.get("proof") != record.proof:
        return None
    return Links(origin + dashboard_link("/", record.key), origin + answer["link"])
