"""Remove credentials, SQL and users' data from what goes into a support bundle. Pure.

Text that an application can choose is never searched for secrets, because a secret can look like anything: such text
is dropped, except for the start of a message that is known to be harmless. That covers PostgreSQL's sessions,
migrations, drills and other programs' output. Patterns clean only the messages of Matriarch, Kubernetes and
PostgreSQL's background processes.
"""

from __future__ import annotations

import re
from typing import Any

from matriarch.cli.kubernetes.log_entries import Entry
from matriarch.kube.client import Object
from matriarch.resources.search import SEARCH_OF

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
_BACKGROUND = frozenset(
    {"postmaster", "startup", "checkpointer", "background writer", "walwriter", "walreceiver", "archiver"}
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
_HIDDEN_VALUES = frozenset({"env", "httpHeaders", "volumeAttributes", "options"})
_ENV_REFERENCES = frozenset({"name", "valueFrom", "secretKeyRef"})
_SQL_JOBS = frozenset({"migrate", "rehearse", "drill", "maintain"})
_SQL_KINDS = frozenset({"Migration", "Database", "SearchIndex", "Import"})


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


def runs_users_sql(obj: Object) -> bool:
    """Return whether an object's messages and logs can quote the errors and results of a user's SQL."""
    subject = obj.get("involvedObject") or {}
    labels = obj["metadata"].get("labels") or {}
    is_worker = labels.get("matriarch.dev/job") in _SQL_JOBS or SEARCH_OF in labels
    return is_worker or not _SQL_KINDS.isdisjoint((obj.get("kind"), subject.get("kind")))


def redact_entry(entry: Entry, *, users_sql: bool) -> dict[str, Any]:
    """Return a log entry as a document. `users_sql` is `runs_users_sql` of its Pod."""
    fields = entry.fields or {}
    message = entry.message
    logger = str(fields.get("logger"))
    document: dict[str, Any] = {"time": entry.time.isoformat(timespec="milliseconds"), "level": entry.level}
    if logger == "postgres" or logger.startswith(_OWN_LOGGERS):
        document |= {key: fields[key] for key in _KEPT_FIELDS if key in fields}
    if users_sql:
        message = HIDDEN
    elif logger == "postgres":
        message = redact_text(message) if fields.get("process") in _BACKGROUND else _harmless_start(message)
    elif logger.startswith(_OWN_LOGGERS):
        message = redact_text(message)
    elif old := _OLD_OWN_LINE.fullmatch(message):
        document["logger"] = old[1]
        message = redact_text(old[2])
    elif (old := _OLD_POSTGRES_LINE.fullmatch(message)) and old["severity"] in ("LOG", "ERROR", "FATAL", "PANIC"):
        message = _harmless_start(old["message"])
    else:
        message = HIDDEN
    if "trace" in fields and logger.startswith(_OWN_LOGGERS):  # the places, without the exception's text
        document["trace"] = _TRACE_FRAME.findall(str(fields["trace"]))
    return document | {"message": message}


def redact_object(obj: Object) -> Object:
    """Return a Kubernetes object without environment values, commands, SQL and other programs' annotations."""
    redacted: Object = redact_value(obj, hide_messages=runs_users_sql(obj))
    return redacted


def redact_value(value: Any, key: str = "", *, hide_messages: bool = False) -> Any:
    """Redact any JSON value. `key` is the name of the field that holds it."""
    if key in _ALWAYS_HIDDEN and value is not None:
        return HIDDEN
    if isinstance(value, list):
        return [redact_value(item, key, hide_messages=hide_messages) for item in value]
    if isinstance(value, dict):
        # A failed drill quotes what its query returned, and a termination message can be any part of a log.
        is_drill = "drill" in f"{key} {value.get('type')} {value.get('reason')}".lower()
        repeats_database_messages = value.get("type") == "TablesProtected"
        if is_drill or key == "terminated" or repeats_database_messages:
            hide_messages = True
        return {
            name: HIDDEN if _is_hidden(key, name) else redact_value(item, name, hide_messages=hide_messages)
            for name, item in value.items()
            if name != "managedFields"
        }
    if not isinstance(value, str):
        return value
    if key in _FREE_TEXT:
        return HIDDEN if hide_messages else redact_text(value)
    return hide_credentials(value)


def _is_hidden(parent: str, name: str) -> bool:
    if parent in _HIDDEN_VALUES:
        return name not in _ENV_REFERENCES
    if parent == "target":  # a search index's definition can hold scripts and keys
        return name in ("mappings", "settings")
    if parent.lower().endswith("annotations"):  # kubectl's copy of the last manifest is one of them
        return not name.startswith("matriarch.dev/")
    # Applications keep keys in parameters of their own, which have a dot.
    return parent == "parameters" and ("." in name or name.endswith(("_command", "conninfo")))
