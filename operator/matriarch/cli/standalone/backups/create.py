"""Back up a database of either engine into every store, without Kubernetes."""

from __future__ import annotations

from dataclasses import replace

from matriarch.cli.backup_options import BackupOptions
from matriarch.cli.standalone.context import StoreAccess
from matriarch.common.database_url import is_sqlite_url


def back_up(url: str, options: BackupOptions, *, is_compress_given: bool = False) -> None:
    access = StoreAccess(options, options.max_rate)
    access.warn_of_unused_settings()
    compress = options.compress if is_compress_given else access.compresses
    options = replace(options, unencrypted=not access.encrypts, compress=compress)
    if is_sqlite_url(url):
        from matriarch.cli.standalone.backups.sqlite import backup
    else:
        from matriarch.cli.standalone.backups.postgresql_backup import backup
    access.in_each_store(lambda each: backup(url, each, options))
