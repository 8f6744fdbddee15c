"""Write documents to an index, and keep the worker's state in the index's `_meta`, so that both are lost together.

Every write has an external version that grows with each request and each session. A request that arrives late, or that
comes from a replaced worker, therefore cannot overwrite a newer document.
"""

from __future__ import annotations

import asyncio
import json
import logging
import time
from collections.abc import AsyncIterator, Sequence
from typing import Any

import msgspec

from matriarch.common.errors import Refused, Unavailable
from matriarch.common.records import MutableDocument
from matriarch.search.config import Config
from matriarch.search.mappings import Fields, Json, lossy_fields, mapped_types, missing_mappings
from matriarch.search.rejections import Rejection, classify
from matriarch.search.rows import BATCH_ROWS, Document
from matriarch.search.target import Target, error_type

_MAX_ERROR_LENGTH = 500  # characters
_MAX_LISTED = 10  # items that are reported individually
MAX_REJECTED = 1000
_MAX_ID_BYTES = 512  # bytes
_RETRY_PAUSES = (0.1, 0.5, 1, 2, 4, 8)  # seconds
_BUSY = (429, 503)
_SESSION_BITS = 30  # a version is the session's number, followed by a counter of this many bits

log = logging.getLogger(__name__)


class State(MutableDocument):
    """Stored in the index: do not rename the fields."""

    owner: str
    session: int = 0
    fingerprint: str = ""  # of the table; empty if the slot does not continue this index
    copy_version: int = 0  # during a copy, its first version; afterwards 0
    copied_rows: int = 0
    last_key: tuple[str, ...] = ()  # how far the copy has come
    rejected: tuple[str, ...] = ()  # document IDs
    more_rejected: bool = False
    outdated: tuple[str, ...] = ()  # the IDs of rows that the index cannot take; their older documents stay
    predefined: tuple[str, ...] = ()  # the fields that the user or an index template mapped before the first write


class Index:
    def __init__(self, target: Target, config: Config) -> None:
        self.state = State(config.source.resource)
        self.version = 0
        self.lossy: dict[str, str] = {}  # a description by field
        self._fields: Fields = {}
        self._mappings: Json = {}
        self._target = target
        self._config = config
        self._path = f"/{config.index}"
        # Writes require this alias. A write to the name of a deleted index would create it without its mappings.
        self._alias = f"{config.index}-matriarch"

    async def open(self) -> None:
        """Create or adopt the index, and load its state. Raises Refused if the index belongs to something else."""
        exists, stored = await self._load()
        if not exists:
            status, response = await self._target.request("PUT", self._path, self._config.index_definition, allow={400})
            if status == 400:
                cause = str(response["error"].get("reason"))[:_MAX_ERROR_LENGTH] if error_type(response) else "HTTP 400"
                message = f"Cannot create the index: {cause}. Check target.mappings and target.settings."
                raise Refused(message, reason="TargetRefused")
            await self._load()
        elif stored is None:
            await self._target.request("POST", f"{self._path}/_refresh")
            if (await self._target.request("GET", f"{self._path}/_count"))[1]["count"]:
                raise self._index_taken_error("already has documents, which a copy would delete")
        elif stored.owner != self.state.owner:
            raise self._index_taken_error(f"belongs to SearchIndex {stored.owner}")
        self.state = stored or State(self.state.owner, predefined=tuple(mapped_types(self._mappings)))
        # The engine ignores `require_alias` for deletions, which can therefore leave an empty index with this name.
        if self._alias in (await self._target.request("GET", f"/{self._alias}/_alias", allow={404}))[1]:
            if (await self._target.request("GET", f"/{self._alias}/_count"))[1]["count"]:
                raise self._index_taken_error(f"needs the name {self._alias} for an alias")
            await self._target.request("DELETE", f"/{self._alias}")
        await self._target.request("PUT", f"{self._path}/_alias/{self._alias}")

    async def claim(self) -> None:
        """Start a session, whose versions are above all earlier ones. Call this only while holding the slot."""
        # The clock helps if the stored number went back, as after a restore of the index.
        self.state.session = max(self.state.session + 1, int(time.time()))
        self.version = self.state.session << _SESSION_BITS
        await self.save()

    async def map_columns(self, fields: Fields) -> None:
        """Add mappings for the columns that have none. Call this after `claim`, and before the first write."""
        self._fields = fields
        _, settings = await self._target.request("GET", f"{self._path}/_settings?flat_settings=true", allow={403})
        values = settings.get(self._config.index, {}).get("settings", {})
        has_pipeline = any(values.get(f"index.{kind}_pipeline", "_none") != "_none" for kind in ("default", "final"))
        # A pipeline can change a value's type, and a wide table may fit the limit of fields only without its NULLs.
        for on_first_value, allow in ((has_pipeline, {400}), (True, set())):
            body = missing_mappings(fields, self._mappings, on_first_value=on_first_value)
            if not body or (await self._target.request("PUT", f"/{self._alias}/_mapping", body, allow=allow))[0] != 400:
                return

    async def save(self) -> None:
        body = {"_meta": {"matriarch": msgspec.to_builtins(self.state)}}
        await self._target.request("PUT", f"/{self._alias}/_mapping", body)

    async def is_claimed(self) -> bool:
        """Return False if the index was deleted or replaced, or another session has claimed it."""
        _, stored = await self._load()
        return stored is not None and (stored.owner, stored.session) == (self.state.owner, self.state.session)

    async def delete(self) -> None:
        """Delete the index, unless it belongs to something else."""
        _, stored = await self._load()
        if stored is not None and stored.owner == self.state.owner:
            await self._target.request("DELETE", self._path, allow={404})

    async def write(self, documents: Sequence[Document]) -> None:
        """Index or delete the documents, and record the rejected ones. An invalid row loses its older document."""
        self.version += 1
        failures = await self._bulk(list(filter(_has_valid_id, documents)), self.version)

        # Both map a document's ID to the cause.
        outdated = {}
        rejected = {}
        for document_id, failure in failures.items():
            if failure.keeps_document:
                outdated[document_id] = failure.cause
            else:
                rejected[document_id] = failure.cause
        await self._record_outdated(documents, outdated)
        await self._bulk([Document(document_id, None) for document_id in rejected], self.version)

        for document in documents:
            if document.body and not _has_valid_id(document):
                rejected[document.id] = "invalid ID"
            elif document.is_too_large:
                rejected[document.id] = "too large"
        await self._record_rejected(documents, rejected)

    async def _record_rejected(self, documents: Sequence[Document], rejected: dict[str, str]) -> None:
        for document_id, cause in list(rejected.items())[:_MAX_LISTED]:
            log.warning("document %r was rejected: %s", document_id[:_MAX_ID_BYTES], cause)
        listed = set(self.state.rejected) - {document.id[:_MAX_ID_BYTES] for document in documents}
        listed |= {document_id[:_MAX_ID_BYTES] for document_id in rejected}
        if listed != set(self.state.rejected) and not self.state.more_rejected:
            self.state.rejected = tuple(sorted(listed)[:MAX_REJECTED])
            self.state.more_rejected = len(listed) > MAX_REJECTED
            await self.save()

    async def _record_outdated(self, documents: Sequence[Document], causes: dict[str, str]) -> None:
        before = set(self.state.outdated)
        outdated = before - {d.id for d in documents} | causes.keys()
        if len(outdated) > MAX_REJECTED:
            raise Refused(
                f"The index cannot take over {MAX_REJECTED} rows: {next(iter(causes.values()))}. Correct its limits, "
                "or rebuild it with another target.index. Its documents are kept, and the writes are retried.",
                reason="TargetRefused",
            )
        for document_id in sorted(outdated - before)[:_MAX_LISTED]:
            log.warning("document %r was rejected, and is retried: %s", document_id, causes[document_id])
        if outdated != before:
            self.state.outdated = tuple(sorted(outdated))
            await self.save()

    async def delete_older(self, version: int) -> AsyncIterator[None]:
        """Delete the documents that were last written before `version`, and yield after each page."""
        await self._target.request("POST", f"{self._path}/_refresh")
        query = {"size": 4 * BATCH_ROWS, "_source": False, "version": True, "sort": ["_doc"]}
        _, page = await self._target.request("POST", f"{self._path}/_search?scroll=5m", query)
        while True:
            if page["timed_out"] or page["_shards"]["successful"] < page["_shards"]["total"]:
                raise Unavailable("Some shards of the index are unavailable.", reason="TargetUnavailable")
            scroll = {"scroll_id": page["_scroll_id"]}
            if not page["hits"]["hits"]:
                await self._target.request("DELETE", "/_search/scroll", scroll, allow={403, 404})
                return
            old = {hit["_id"] for hit in page["hits"]["hits"] if hit["_version"] < version} - set(self.state.outdated)
            await self._bulk([Document(document_id, None) for document_id in old], version, skip_newer=True)
            yield
            _, page = await self._target.request("POST", "/_search/scroll", {**scroll, "scroll": "5m"})

    async def _bulk(
        self, documents: Sequence[Document], version: int, *, skip_newer: bool = False
    ) -> dict[str, Rejection]:
        """Return the rejections by ID. Raises Unavailable or Refused unless every other document is acknowledged."""
        rejected: dict[str, Rejection] = {}
        for pause in _RETRY_PAUSES:
            if not documents:
                return rejected
            body = b"".join(_action(document, version) for document in documents)
            path = f"/{self._alias}/_bulk?require_alias=true"
            status, response = await self._target.request("POST", path, body, allow={413, *_BUSY})
            if status == 413 and len(documents) == 1:
                return rejected | {documents[0].id: Rejection("too large for the target", keeps_document=True)}
            if status == 413:
                for half in (documents[::2], documents[1::2]):
                    rejected |= await self._bulk(half, version, skip_newer=skip_newer)
                return rejected
            if status not in _BUSY:
                documents = _sort_results(documents, response["items"], rejected, self.lossy, skip_newer=skip_newer)
            if not documents:
                return rejected
            await asyncio.sleep(pause)
        message = "The target keeps answering HTTP 429 or 503: it is overloaded, or its disk is full."
        raise Unavailable(message, reason="TargetUnavailable")

    async def _load(self) -> tuple[bool, State | None]:
        """Return whether the index exists, and its state if it has one. Also refresh `lossy`."""
        status, response = await self._target.request("GET", f"{self._path}/_mapping", allow={404})
        if status == 404 and error_type(response) == "index_not_found_exception":
            return False, None
        if self._config.index not in response:
            message = f"{self._config.url} has no ordinary index {self._config.index}. Check target.url, and that "
            raise Refused(f"{message}target.index is not an alias or a data stream.", reason="TargetRefused")
        self._mappings, spec = response[self._config.index]["mappings"], self._config.index_definition
        self.lossy = lossy_fields(self._fields, self._mappings, spec.get("mappings", {}), self.state.predefined)
        stored = self._mappings.get("_meta", {}).get("matriarch")
        return True, stored and msgspec.convert(stored, State)

    def _index_taken_error(self, cause: str) -> Refused:
        return Refused(f"Index {self._config.index} {cause}. Choose another target.index.", reason="IndexTaken")


def _has_valid_id(document: Document) -> bool:
    return 0 < len(document.id.encode()) <= _MAX_ID_BYTES


def _action(document: Document, version: int) -> bytes:
    header = f'{{"_id":{json.dumps(document.id)},"version":{version},"version_type":"external_gte"}}'.encode()
    if document.body is None:
        return b'{"delete":%b}\n' % header
    return b'{"index":%b}\n%b\n' % (header, document.body.replace(b"\n", b" "))  # a `json` column keeps its line breaks


def _sort_results(
    documents: Sequence[Document],
    items: list[dict[str, Any]],
    rejected: dict[str, Rejection],
    lossy: dict[str, str],
    *,
    skip_newer: bool,
) -> list[Document]:
    """Add rejections to `rejected`, and return the documents to retry. Raises for other errors."""
    busy = []
    for document, item in zip(documents, items, strict=True):
        (result,) = item.values()
        status = result["status"]
        kind = error_type(result)
        if "error" not in result or (status == 409 and skip_newer):
            continue
        if status in _BUSY:
            busy.append(document)
        elif status == 400 and document.body is not None and kind != "index_closed_exception":
            rejected[document.id] = classify(result, lossy)
        else:
            raise Unavailable(f"A write to the index failed with HTTP {status} {kind}.", reason="TargetUnavailable")
    return busy
