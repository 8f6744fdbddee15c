"""Keep the backup of an empty database from hiding a project's earlier backups, as on a new machine."""

from __future__ import annotations

from collections.abc import Sequence

from matriarch.common.console import ago, printable
from matriarch.common.plural import counted
from matriarch.local.ownership.earlier_backups import EarlierBackups


def describe_next_steps(earlier: Sequence[EarlierBackups], *, has_database: bool) -> str:
    lines = [""]
    for backups in earlier:
        newest = max((manifest.body for manifest in backups.manifests), key=lambda body: body.finished)
        # A physical backup does not count its rows.
        content = f"has {counted(newest.rows, 'row')}" if newest.kind == "logical" else "is a physical backup"
        lines.append(
            f"{backups.store} already has {counted(len(backups.manifests), 'backup')}. "
            f"The newest was taken {ago(newest.finished)}, and {content}."
        )
    lines.append("No new backup was taken." if has_database else "The database does not exist yet.")
    if not any(backups.is_own for backups in earlier):
        lines += [
            "",
            "These backups are of another database. If this one should get its data, run `matriarch restore`.",
            "If this one has its own data, run `matriarch backup --same-database` once, or set another BACKUP_STORE.",
        ]
        return "\n".join(map(printable, lines))
    if has_database:
        lines += [
            "",
            "If this database has the current data, run `matriarch backup`.",
            "If it lacks data, `matriarch restore` replaces it with the newest backup.",
        ]
    else:
        lines += ["", "Run `matriarch restore` to bring back the newest backup."]
    return "\n".join(map(printable, lines))
