"""`matriarch restore --table` without Kubernetes."""

from __future__ import annotations

import msgspec

from matriarch.cli.backup_options import RestoreOptions
from matriarch.cli.standalone.backups.restore_request import restore_request
from matriarch.cli.standalone.context import StoreAccess
from matriarch.cli.terminal import show_result
from matriarch.common.console import printable, warn
from matriarch.local.restore import tables


def restore(to: str, names: list[str], into_schema: str, options: RestoreOptions) -> None:
    request = restore_request(to, options, is_project=False)
    access = StoreAccess.for_restore(options, options.backup_id, options.max_rate, databases=options.database, url=to)
    work = tables.restore(access, request, names, into_schema)
    done = access.run(work, interrupted="either all of the tables were restored, or none")
    warnings = access.tracker.warnings
    warn(*warnings)
    show_result({**msgspec.to_builtins(done), "warnings": warnings}, printable(done.summary), as_json=options.as_json)
