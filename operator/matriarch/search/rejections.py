"""Decide whether a failed write is the fault of the document or of the index. Pure.

The engine returns HTTP 400 for both. Only the errors that are listed here count against a document.
"""

from __future__ import annotations

import re
from collections.abc import Container
from dataclasses import dataclass
from typing import Any

from matriarch.common.errors import Refused
from matriarch.search.target import error_type

_POSITION = r"(?:\[\d+:\d+\] )?"  # Elasticsearch 8 begins with the position in the document.
_BAD_VALUE = (
    r"failed to parse field \[(.*?)\] of type \[(?!_)",  # not a column with a reserved name, such as _id
    r"object mapping for \[(.*?)\] tried to parse field",
    r"Could not dynamically add mapping for field \[(.*?)\]",
    r"mapper \[(.*?)\] cannot be changed from type",
    r"can't merge a non object mapping \[(.*?)\]",
    r'Document contains at least one immense term in field="(.*?)"',
)
_BAD_KEY = (
    r"Duplicate field |(field )?name cannot (be|contain) |object field (starting or ending with|cannot contain only)"
)
# Other documents still fit into the index.
_LIMIT = (
    r"Limit of (total fields|mapping depth)|The (number of nested documents|depth of the field) has exceeded"
    r"|mapping set to strict(?=.* within \[(?!_doc\]))|(Document nesting depth|Name length|Number value length)(?= \()"
)
_SAFE_TO_SHOW = r"pipeline with id \[.*?\] does not exist|mapping set to strict.*|Field \[\w+\] is a metadata field"


@dataclass(frozen=True, slots=True)
class Rejection:
    cause: str  # without values
    keeps_document: bool = False  # The index is at fault, so the older document stays and the row is retried.


def classify(result: dict[str, Any], lossy: Container[str]) -> Rejection:
    """Explain a bulk item's HTTP 400. Raises Refused for an error that can affect every document."""
    kind = error_type(result)
    reasons = []
    error = result["error"]
    while isinstance(error, dict):
        reasons.append(str(error.get("reason")))
        error = error.get("caused_by")

    def find(pattern: str) -> re.Match[str] | None:
        matches = (re.match(f"{_POSITION}(?:{pattern})", reason, re.DOTALL) for reason in reasons)
        return next(filter(None, matches), None)

    if match := find(_LIMIT):
        return Rejection(f"{kind}: {match[0]}", keeps_document=True)
    for pattern in _BAD_VALUE:
        if match := find(pattern):
            return Rejection(f"{kind} in field {match[1][:100]}", keeps_document=match[1] in lossy)
    if find(_BAD_KEY):
        return Rejection(f"{kind}: an empty, repeated or invalid JSON key")
    if kind in ("mapper_parsing_exception", "document_parsing_exception") and not find(_SAFE_TO_SHOW):
        return Rejection(kind, keeps_document=True)
    detail = f" ({match[0][:200]})" if (match := find(_SAFE_TO_SHOW)) else ""
    raise Refused(
        f"The index refuses writes with {kind}{detail}. Check its settings, mappings and ingest pipelines. Its "
        "documents are kept, and the writes are retried.",
        reason="TargetRefused",
    )
