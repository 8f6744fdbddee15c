"""Run pg_amcheck for restores and drills, as a subprocess that can be cancelled."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence

from matriarch.backup.postgresql.subprocesses import Subprocess
from matriarch.common.cancellation import StopFlag
from matriarch.common.errors import Corrupt, Unavailable
from matriarch.common.reasons import Reason

_MAX_ERROR_LENGTH = 400  # characters
_MAX_OUTPUT_BYTES = 2000  # Bytes kept from the start of pg_amcheck's output.


async def amcheck(options: Sequence[str], environment: Mapping[str, str], what: str, stop: StopFlag) -> None:
    """Run pg_amcheck, with two jobs unless `options` sets another number.

    Raises Corrupt (VerificationFailed) if it fails, with `what` and the start of the output in the message.
    Raises Unavailable if it is killed, which is no evidence of a fault.
    """
    child = Subprocess(["pg_amcheck", "--no-password", "--jobs=2", *options], environment, stdout=True)
    try:
        code, output = await asyncio.to_thread(child.output, stop, limit=_MAX_OUTPUT_BYTES)
    finally:
        await asyncio.to_thread(child.kill)
    if code < 0:
        raise Unavailable(f"pg_amcheck was killed by signal {-code} on {what}.", reason=Reason.TARGET_UNAVAILABLE)
    if code != 0:
        text = " ".join(output.decode(errors="replace").split())[:_MAX_ERROR_LENGTH] or child.error_message
        raise Corrupt(f"pg_amcheck failed on {what}: {text}", reason=Reason.VERIFICATION_FAILED)
