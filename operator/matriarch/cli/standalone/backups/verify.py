"""`matriarch verify`: its progress, output and exit code."""

from __future__ import annotations

import asyncio

from matriarch.cli import terminal
from matriarch.cli.backup_options import VerifyOptions
from matriarch.cli.standalone.backups.verify_report import print_report, report_json
from matriarch.cli.standalone.context import StoreAccess, format_progress
from matriarch.cli.terminal import Exit, show_json
from matriarch.common.errors import MatriarchError
from matriarch.local.verification import Verifier


def verify_all(options: VerifyOptions) -> None:
    StoreAccess(options, options.max_rate).in_each_store(lambda access: _verify_store(access, options))


def _verify_store(access: StoreAccess, options: VerifyOptions) -> None:
    verifier = Verifier(access.keys, not access.encrypts, access.tracker, access.stop)

    async def verify_until_error() -> MatriarchError | None:
        try:
            await asyncio.to_thread(verifier.verify_store, access.spec, access.open_folder)
        except MatriarchError as error:
            if not verifier.results:
                raise
            return error  # The partial results are reported first.
        return None

    def progress() -> str:
        return f"{verifier.progress_prefix}{format_progress(access.tracker)}"

    interruption = terminal.run(verify_until_error(), line=progress, stop=access.stop.set)
    if options.as_json:
        documents = [report_json(result) for result in verifier.results]
        show_json({"clusters": documents} if verifier.has_subfolders else documents[0])
    else:
        for result in verifier.results:
            print_report(result, named=verifier.has_subfolders)
    if interruption is not None:
        terminal.fail(interruption)
    if not all(result.is_intact for result in verifier.results):
        raise SystemExit(Exit.DEGRADED)
