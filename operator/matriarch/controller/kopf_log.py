"""Rewrite the log records in which Kopf shows a Python object."""

from __future__ import annotations

import logging
import re
import sys

from matriarch.common.connection_errors import connection_error_text
from matriarch.kube.errors import Initializing, from_response

# A filter sees only the records of its own logger, so these are the ones that Kopf passes to its API client.
_LOGGERS = ("kopf._cogs.clients.watching", "kopf._core.reactor.observation")
_FAILED_REQUEST = re.compile(
    r"Request attempt #(?P<attempt>\S+) failed; (?P<next>will retry|escalating): (?P<request>\S+ \S+) -> "
)
_MISSING_CRDS = "Unresolved resources cannot be served"


def install_filter() -> None:
    for name in _LOGGERS:
        logging.getLogger(name).addFilter(_rewrite)


def _rewrite(record: logging.LogRecord) -> bool:
    """Reword the record if necessary, and return whether to log it."""
    message = record.getMessage()
    if message.startswith(_MISSING_CRDS):
        return False  # `watching.py` names these kinds.
    failed = _FAILED_REQUEST.match(message)
    error = sys.exception()  # Kopf logs while it handles the error.
    if not failed or not isinstance(error, Exception):
        return True

    will_retry = failed["next"] == "will retry"
    cause = f"{failed['request']}: {connection_error_text(error)}"
    if status := getattr(error, "status", None):  # Kopf's exception classes are not public
        body = error.args[0] if error.args else None
        refusal = from_response(status, str(body or "").encode(), doing=failed["request"])
        if will_retry and isinstance(refusal, Initializing):
            return False  # This follows every installation of the CRDs, and needs no action.
        cause = str(refusal)

    record.msg = "%s; attempt %s, %s"
    record.args = (cause, failed["attempt"], "retrying" if will_retry else "giving up")
    if will_retry:
        record.levelno = logging.WARNING
        record.levelname = logging.getLevelName(logging.WARNING)
    return True
