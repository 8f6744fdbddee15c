"""The `copy` command."""

from __future__ import annotations

import typer

from matriarch.cli import modes
from matriarch.cli.copy.options import CopyOptions
from matriarch.cli.terminal import usage


def copy(context: typer.Context, options: CopyOptions) -> None:
    """Make or refresh a copy of a database, for development or staging.

    The source is the cluster NAME, the database at --url, or the newest backup in --store. By default, it is the
    project's database. The source is never replaced, and data that is not an earlier copy only after a confirmation.

    \b
    Examples:
      matriarch copy orders --to postgresql://localhost/orders_dev
      matriarch copy --store s3://acme/backups --to "$STAGING_URL" --scrub scrub.sql
      matriarch copy --url file:./prod.db --to file:./dev.db
    """
    modes.check_name(options.name, "--url")
    if sum((options.name is not None, options.url is not None, options.reads_backup)) > 1:
        usage("Give one source: NAME, --url, or a backup with --store or --backup.")
    if options.name is None:
        modes.refuse(context, modes.rejected("requires NAME, a cluster in Kubernetes.", "namespace"))
    if options.scrub is None:
        modes.refuse(context, modes.rejected("requires --scrub.", "strict_scrub", "allow_remaining"))
    if modes.is_sqlite(options.to):
        modes.refuse(context, modes.rejected("does not apply to SQLite: a file holds one database.", "database"))
    from matriarch.cli.copy import run

    run.copy(options)
