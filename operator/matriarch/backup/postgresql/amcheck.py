"""Run pg_amcheck for restores and drills, as a subprocess that can be cancelled."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping, Sequence

from matriarch.backup.postgresql.subprocesses import Subprocess
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, Unavailable
from matriarch.common.reasons import Reason
from matriarch.decide.backup.failed_checks import NO_EVIDENCE
from matriarch.postgres.failure_causes import blame_for

_MAX_ERROR_LENGTH = 400  # characters
_MAX_OUTPUT_BYTES = 1 << 20  # Bytes kept from the start of pg_amcheck's output.
_REPORT_START = re.compile(r'^(?=(?:heap table|btree index) ")', re.MULTILINE)
# pg_amcheck also fails if it cannot run, for example without the library of an index. Damage is a finding in a table's
# block, an error of the classes data_corrupted and index_corrupted, or a file that is missing or too short.
_DAMAGE = re.compile(
    r'\Aheap table ".*", block \d+|ERROR:  XX00[12]:|invalid page in block'
    r'|could not read blocks? .* read only|could not open file "(base|global)/.*No such file'
)
_VERBOSE_LINES = re.compile(r"^\s*(LOCATION:|query was:).*", re.MULTILINE | re.DOTALL)


async def amcheck(
    options: Sequence[str], environment: Mapping[str, str], what: str, stop: StopFlag, *, is_loaded: bool = False
) -> None:
    """Run pg_amcheck, with two jobs unless `options` sets another number.

    `is_loaded` means that this server has built the tables and indexes from a dump, so no fault is the backup's.

    Raises Corrupt (VerificationFailed) if it fails, with `what` and the start of the output in the message.
    Raises Unavailable if it is killed, which is no evidence of a fault.
    """
    # Only with --verbose do the errors have their SQLSTATE.
    child = Subprocess(["pg_amcheck", "--no-password", "--verbose", "--jobs=2", *options], environment, stdout=True)
    try:
        code, output = await asyncio.to_thread(child.output, stop, limit=_MAX_OUTPUT_BYTES)
    finally:
        await asyncio.to_thread(child.kill)
    if code < 0:
        raise Unavailable(f"pg_amcheck was killed by signal {-code} on {what}.", reason=Reason.TARGET_UNAVAILABLE)
    if code == 0:
        return
    reports = [_VERBOSE_LINES.sub("", report) for report in _REPORT_START.split(output.decode(errors="replace"))]
    reports = [report for report in reports if report.strip()] or [child.error_message]
    damage = [report for report in reports if _DAMAGE.search(report)]
    text = " ".join("".join(damage or reports).split())[:_MAX_ERROR_LENGTH]
    message = f"pg_amcheck failed on {what}: {text}"
    if is_loaded or not damage or blame_for(text) == "machine":
        raise Corrupt(f"{message.rstrip('.')}. {NO_EVIDENCE}", reason=Reason.VERIFICATION_FAILED, blame="machine")
    raise Corrupt(message, reason=Reason.VERIFICATION_FAILED)
