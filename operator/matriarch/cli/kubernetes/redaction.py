"""Remove credentials, SQL and users' data from what goes into a support bundle. Pure.

Text that an application can choose is never searched for secrets, because a secret can look like anything. A message
therefore stays only if `safe_messages.py` lists it, or as far as it starts with a harmless message of PostgreSQL.
Patterns then remove credentials and quotations from those that stay.
"""

from __future__ import annotations

import re
from typing import Any

from matriarch.cli.kubernetes.log_entries import Entry
from matriarch.cli.kubernetes.safe_messages import is_safe_logger, is_safe_message
from matriarch.decide.public_reasons import PUBLIC_REASONS
from matriarch.kube.client import Object

HIDDEN = "[redacted]"
_MAX_TEXT = 2000  # characters

_CREDENTIALS = (
    # Up to the last @, because people leave a password's special characters unescaped.
    (re.compile(r"(://[^\s:/]*:).*@"), rf"\1{HIDDEN}@"),
    (re.compile(r"(://)[^\s:/@]+@"), rf"\1{HIDDEN}@"),
    (
        re.compile(
            r"""((?:password|passwd|secrets?|token|signature|credential|access_?key|api_?key)["']?\s*=\s*"""
            r"""|(?:password|passwd)["']\s*:\s*|\bBearer\s+)(?:'(?:\\.|[^'\\])*'|"(?:\\.|[^"\\])*"|\S+)""",
            re.IGNORECASE,
        ),
        rf"\1{HIDDEN}",
    ),
)
# Everything after one of these is SQL, row data or a parameter's value.
_QUOTATION = re.compile(
    r"(?:\b(?:DETAIL|CONTEXT|STATEMENT|QUERY|LINE \d+|Command was|Query was|statement):|\b(?:Key|row contains) (?=\()"
    r"|\bchanged to |\binvalid (?:input|value)\b|\bat or near |\bit returned "
    r"|(?=\b(?:SELECT|INSERT INTO|UPDATE|DELETE FROM|MERGE INTO|CREATE|ALTER|DROP|COPY|VALUES) )"
    r"|(?i:(?=\b(?:select\s.*\sfrom|insert\s+into|update\s+\S+\s+set|delete\s+from)\s)))(?P<rest>.+)",
    re.DOTALL,
)
_NAMED = (
    "relation|table|column|constraint|index|file|directory|database|role|user|slot|standby|extension|parameter|address"
    "|socket|image|secret|configmap|volume|pod|pods|container|node|claim|persistentvolumeclaim|namespace|resource"
)
_QUOTED = re.compile(rf"""(?P<name>\b(?:{_NAMED}) "[^"\s]*")|"[^"]*"?|(?<!\w)[Ee]?'(?:''|[^'])*'?""", re.IGNORECASE)

_HARMLESS_START = re.compile(
    r"duration: [\d.]+ ms|deadlock detected|out of (?:shared )?memory|sorry, too many clients already"
    r"|remaining connection slots are reserved|password authentication failed|no pg_hba\.conf entry"
    r"|pg_hba\.conf rejects (?:replication )?connection|permission denied|syntax error|invalid input syntax"
    r"|duplicate key value violates unique constraint|could not serialize access|invalid page in block \d+"
    r"|(?:canceling statement|terminating connection) due to (?:[a-z-]+ timeout|user request|administrator command"
    r"|conflict with recovery)|process \d+ (?:still waiting for|acquired) \w+Lock|connection (?:received|authorized)"
    r"|could not (?:open|read|write to|extend|fsync) file|could not (?:receive data from|send data to) client"
    r"|could not accept SSL connection|requested WAL segment [0-9A-F]{24} has already been removed"
    r"|the database system is (?:starting up|shutting down|in recovery mode|not yet accepting connections)"
    r"|database system (?:is ready to accept (?:read-only )?connections|is shut down|was interrupted|was shut down)"
    r"|(?:checkpoint|restartpoint) (?:starting|complete)|redo (?:starts|done) at [0-9A-F/]+|entering standby mode"
    r"|received (?:promote|(?:fast|smart|immediate) shutdown) request|selected new timeline ID: \d+"
    r"|started streaming WAL from primary|server process \(PID \d+\) was terminated by signal \d+"
    r"|automatic (?:aggressive )?(?:vacuum|analyze)|standby \"[a-z0-9-]+\" is now a (?:candidate for )?[a-z ]+ standby"
)
_OWN_LOGGERS = ("matriarch", "kopf", "asyncio", "aiohttp")
_OLD_OWN_LINE = re.compile(r"\d{4}-\d\d-\d\d [\d:,]+ [A-Z]+ (matriarch[\w.]*): (.*)")
_OLD_POSTGRES_LINE = re.compile(r"\S.{0,200}?\b(?P<severity>[A-Z]{3,9})\d?:  (?P<message>.*)")
_TRACE_FRAME = re.compile(r'^  File ("[^"\n]+\.py", line \d+, in \S+)$', re.MULTILINE)
_KEPT_FIELDS = ("logger", "severity", "pid", "process", "sqlstate", "queryId")

_FREE_TEXT = frozenset({"message", "note", "why", "error", "warnings", "amcheck", "notes", "jobFailure", "corrections"})
_ALWAYS_HIDDEN = frozenset(
    {
        "command",
        "args",
        "sql",
        "query",
        "plan",
        "expect",
        "promotionToken",
        "demotionToken",
        "initSql",
        "using",
        "withCheck",
    }
)
_HIDDEN_VALUES = frozenset({"env", "httpHeaders", "volumeAttributes", "options", "placeholders"})
_ENV_REFERENCES = frozenset({"name", "valueFrom", "secretKeyRef"})


def hide_credentials(text: str) -> str:
    for pattern, replacement in _CREDENTIALS:
        text = pattern.sub(replacement, text)
    return text


def redact_text(text: str) -> str:
    """Hide credentials, quoted SQL and quoted values in a message. Quoted names of tables, files and Pods stay."""
    text = hide_credentials(text)[:_MAX_TEXT]
    if match := _QUOTATION.search(text):
        text = f"{text[: match.start('rest')].rstrip()} {HIDDEN}".lstrip()
    return _QUOTED.sub(lambda quoted: quoted["name"] or HIDDEN, text)


def _harmless_start(message: str) -> str:
    match = _HARMLESS_START.match(message)
    if match is None:
        return HIDDEN
    return message if match[0] == message else f"{match[0]} {HIDDEN}"


def redact_entry(entry: Entry, *, is_safe_log: bool) -> dict[str, Any]:
    """Return a log entry as a document. `is_safe_log` is `has_safe_log` of its Pod."""
    fields = entry.fields or {}
    logger = str(fields.get("logger"))
    document: dict[str, Any] = {"time": entry.time.isoformat(timespec="milliseconds"), "level": entry.level}
    if logger == "postgres" or logger.startswith(_OWN_LOGGERS):
        document |= {key: fields[key] for key in _KEPT_FIELDS if key in fields}
    if "trace" in fields and logger.startswith(_OWN_LOGGERS):  # the places, without the exception's text
        document["trace"] = _TRACE_FRAME.findall(str(fields["trace"]))
    return document | {"message": _log_message(entry) if is_safe_log else HIDDEN}


def _log_message(entry: Entry) -> str:
    fields = entry.fields or {}
    logger = str(fields.get("logger"))
    is_job_result = "task" in fields and str(fields.get("reason")) in PUBLIC_REASONS
    if is_job_result or is_safe_logger(logger, fields.get("process")):
        return redact_text(entry.message)
    if logger == "postgres":
        return _harmless_start(entry.message)
    if entry.fields is not None:
        return HIDDEN
    if (old := _OLD_OWN_LINE.fullmatch(entry.message)) and is_safe_logger(old[1]):
        return redact_text(old[2])
    if (old := _OLD_POSTGRES_LINE.fullmatch(entry.message)) and old["severity"] in ("LOG", "ERROR", "FATAL", "PANIC"):
        return _harmless_start(old["message"])
    return HIDDEN


def redact_object(obj: Object, kind: str | None = None) -> Object:
    """Return an object without environment values, commands, SQL, other programs' annotations and unlisted messages.

    `kind` is for an object that does not state its own.
    """
    subject_kind = (obj.get("involvedObject") or {}).get("kind") or kind or obj.get("kind", "")
    redacted: Object = _redact(obj, subject_kind, (), obj)
    return redacted


def _redact(value: Any, kind: str, path: tuple[str, ...], holder: Object) -> Any:
    """Redact any JSON value. `path` has the names of the fields above it, and `holder` is the nearest map."""
    key = path[-1] if path else ""
    if key in _ALWAYS_HIDDEN and value is not None:
        return HIDDEN
    if isinstance(value, list | tuple):
        return [_redact(item, kind, path, holder) for item in value]
    if isinstance(value, dict):
        return {
            name: HIDDEN if _is_hidden(key, name) else _redact(item, kind, (*path, name), value)
            for name, item in value.items()
            if name != "managedFields"
        }
    if not isinstance(value, str) or not value:
        return value
    if not _is_message(path, value):
        return hide_credentials(value)
    if not is_safe_message(kind, ".".join(path), holder):
        return HIDDEN
    return hide_credentials(value) if kind == "Lease" else redact_text(value)  # A Lease's annotations are JSON.


def _is_message(path: tuple[str, ...], text: str) -> bool:
    """Outside a spec, any text of several words counts, so that a new status field is hidden until it is listed."""
    return path[-1] in _FREE_TEXT or (path[0] != "spec" and len(text.split()) > 1)


def _is_hidden(parent: str, name: str) -> bool:
    if parent in _HIDDEN_VALUES:
        return name not in _ENV_REFERENCES
    if parent == "target":  # a search index's definition can hold scripts and keys
        return name in ("mappings", "settings")
    if parent.lower().endswith("annotations"):  # kubectl's copy of the last manifest is one of them
        return not name.startswith("matriarch.dev/")
    # Applications keep keys in parameters of their own, which have a dot.
    return parent == "parameters" and ("." in name or name.endswith(("_command", "conninfo")))
