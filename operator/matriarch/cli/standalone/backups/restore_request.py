"""Turn the options of `restore` into a request."""

from __future__ import annotations

import tempfile
from pathlib import Path

from matriarch.cli.backup_options import RestoreOptions
from matriarch.jobs.spec import RestoreTask
from matriarch.local.restore.request import Request
from matriarch.postgres.providers import LeftOut
from matriarch.repository.names import new_id


def restore_request(url: str, options: RestoreOptions, *, is_project: bool) -> Request:
    target = options.recovery_target()
    task = RestoreTask(
        backup=options.backup_id,
        mode="in-place" if options.in_place else "new",
        restore_id=f"cli-{new_id()}",
        databases=tuple(options.database or ()),
        keep_old=not options.drop_old,
        allow_unencrypted=options.allow_unencrypted,
        trust_source=options.trust_source,
        locale_fallback=options.locale_fallback,
        amcheck=options.amcheck,
        jobs=options.jobs,
        left_out=LeftOut(tuple(options.exclude_schema or ()), (), tuple(options.exclude_extension or ())) or None,
    )
    return Request(
        url=url,
        task=task,
        target=target,
        replays=options.wal_archive or target.kind != "latest",
        is_project=is_project,
        is_preview=options.dry_run,
        scratch=(options.folder or Path(tempfile.gettempdir())).absolute(),
        timeout=options.timeout,
    )
