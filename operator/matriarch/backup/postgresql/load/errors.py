"""Tell a target that lacks something from a backup that does not load, and keep row values out of the error."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator, Sequence

from matriarch.backup.postgresql.load.locales import MISSING_LOCALE
from matriarch.backup.postgresql.logical.fingerprint import Difference
from matriarch.common.errors import Corrupt, Refused
from matriarch.common.progress import ProgressTracker
from matriarch.common.reasons import Reason
from matriarch.decide.backup.failed_checks import NO_EVIDENCE
from matriarch.postgres.config.locale import sorts_by_code_point
from matriarch.postgres.failure_causes import blame_for, shows_full_disk
from matriarch.postgres.providers import LeftOut
from matriarch.repository.manifest_body import Database

_MAX_LISTED = 5  # differences in a message
LACKS_LOCALE = (
    r"invalid (LC_\w+ )?locale name|could not create locale|ICU is not supported|ICU locale|could not open collator"
    r'|collation ".*" for encoding ".*" does not exist|invalid value for parameter "lc_'
    r'|encoding ".*" does not match locale'
)
_LACKS = {
    LACKS_LOCALE: (
        "The target lacks a locale of the source. `matriarch restore --to URL --locale-fallback` uses the target's "
        "default instead, which may sort text differently. To keep the locale, install it there (on Debian, with "
        "locale-gen or the package locales-all), restart PostgreSQL"
    ),
    r'extension ".*" is not available|could not open extension control file|could not access file "\$libdir': (
        "The target lacks an extension of the source. Install its package there"
    ),
    # The dump creates every table that it fills, except those of extensions.
    r'ERROR: +(column ".*" of relation ".*"|relation "_timescaledb_\w+\..*") does not exist': (
        "The tables of an extension differ from the source's. Use a target with the source's version of that extension"
    ),
    r"could not open (dictionary|affix|stop-word|synonym|thesaurus) file": (
        "The target lacks a text search file of the source. Copy it there"
    ),
}
# The primary message of a failed cast, or of the application's own function, can quote a value. These have only names.
_NAMES_ONLY = re.compile(
    r"((relation|table|type|schema|role|database|tablespace|collation|constraint|language|server|extension|publication)"
    r" \"|(column|function|procedure|operator|access method|text search|large object) )"
    r".*(does not exist|already exists)"
    r"|(new row|null value|duplicate key|conflicting key|insert or update|update or delete|value for domain)"
    r" .*violates .*constraint"
    r"|check constraint .* is violated|(required )?extension \"|materialized view \"|no partition of|permission denied"
    r"|could not (create|open|read|write|extend|fsync|resize|access|load|find function) |cannot (drop|execute|truncate)"
    r"|must be (owner of|superuser|(a )?member of|able to SET ROLE)|functions in index \w+ must be marked IMMUTABLE"
    r"|out of (shared )?memory|unrecognized (configuration parameter|parameter|privilege)|syntax error at or"
    r"|invalid value for parameter|canceling statement|deadlock detected|division by zero|index row |stack depth"
    r"|query would be affected by row-level|temporary file size|[\w ]+ (must|can only) be (pre)?loaded"
)
_DEPENDS_ON_ORDER = re.compile(
    r"(check|partition|unique|exclusion) (constraint|index)|no partition of|partition .* overlap"
)
# A server's message in the output of psql or pg_restore, which follows its severity.
_SERVER_MESSAGE = re.compile(r"(?<=:  ).*?(?= psql:| pg_restore: |$)")
# Of the statements that a restore can skip, only this one reads rows.
_SKIPPED_REFRESH = re.compile(r'(.*?REFRESH MATERIALIZED VIEW (?:"[^"]*"|[^" ])+) \((.*?)\)?')


class RejectedStatement(Corrupt):
    """The target has rejected a statement of the dump with the message `text`."""

    def __init__(self, operation: str, text: str) -> None:
        super().__init__(f"{operation}: {text}", reason=Reason.RESTORE_FAILED, blame=blame_for(text))
        self.lacks_object = "does not exist" in text
        self.depends_on_sort_order = _DEPENDS_ON_ORDER.search(text) is not None


def without_row_values(message: str) -> str:
    """Return a server's primary message if it is known to quote no row, because errors reach statuses and Events."""
    if _NAMES_ONLY.match(message) or any(re.match(pattern, message) for pattern in _LACKS):
        return message
    return "PostgreSQL's message can quote a row, so it is only in the target server's log"


def skip_warning(line: str) -> str:
    """Return psql's warning about a skipped statement, without a cause that can quote a row."""
    refresh = _SKIPPED_REFRESH.fullmatch(line)
    return f"{refresh[1]} ({without_row_values(refresh[2])})" if refresh else line


def full_target_error(operation: str) -> Refused:
    return Refused(
        f"{operation}: the target's disk is full. A restore needs free space for the backup's data and its WAL, in "
        "addition to the current data. Free some space or enlarge the disk, and restore again.",
        reason=Reason.NO_ROOM,
    )


def load_error(operation: str, text: str) -> Refused | Corrupt:
    """Return the error for a statement that the target rejected with the message `text`."""
    if shows_full_disk(text):
        return full_target_error(operation)
    for pattern, advice in _LACKS.items():
        if re.search(pattern, text):
            missing = re.search(r'extension "(.*)" is not available', text)
            option = f" To leave it out, add {LeftOut(extensions=(missing[1],))}" if missing else ""
            return Refused(
                f"{operation}: {text}. {advice} and restore again. The backup is intact.{option}",
                reason=Reason.RESTORE_FAILED,
            )
    text = _SERVER_MESSAGE.sub(lambda message: without_row_values(message[0]), text)
    return RejectedStatement(operation, text)


@contextlib.contextmanager
def blaming_locale(tracker: ProgressTracker, databases: Sequence[Database]) -> Iterator[None]:
    """Under another locale, a sound backup can violate a constraint or a partition's bounds. That is no damage.

    Another C library can make a locale of the same name another one.
    """
    try:
        yield
    except Corrupt as error:
        if error.reason not in (Reason.RESTORE_FAILED, Reason.VERIFICATION_FAILED):
            raise
        depends_on_sort_order = isinstance(error, RejectedStatement) and error.depends_on_sort_order
        if fallbacks := tracker.warnings_of(MISSING_LOCALE):
            cause = f"{fallbacks[0]} That can be the cause, so install the locale and try again."
        elif depends_on_sort_order and not all(map(_sorts_by_code_point, databases)):
            cause = "The target may sort text differently than the source, so try one with the source's C library."
        else:
            raise
        if error.blame != "machine":  # Otherwise the message already shows that.
            cause += f" {NO_EVIDENCE}"
        raise Refused(f"{error.cause.rstrip('.')}. {cause}", reason=error.reason) from error


def _sorts_by_code_point(database: Database) -> bool:
    properties = database.properties
    return properties is not None and sorts_by_code_point(properties.provider, properties.collate)


def difference_error(name: str, differences: list[Difference]) -> Corrupt:
    """Only a row count is the same everywhere. Another version of an extension or a library can change the rest."""
    examples = "; ".join(map(str, differences[:_MAX_LISTED]))
    more = f"; and {len(differences) - _MAX_LISTED} more" if len(differences) > _MAX_LISTED else ""
    message = f"Database {name} differs from the backup: {examples}{more}."
    if not any(difference.is_in_count for difference in differences):
        return Corrupt(f"{message} {NO_EVIDENCE}", reason=Reason.VERIFICATION_FAILED, blame="machine")
    return Corrupt(message, reason=Reason.VERIFICATION_FAILED)
