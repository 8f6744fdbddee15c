"""Format the table of `matriarch backups`, for a cluster and for a store."""

from __future__ import annotations

from collections.abc import Sequence

from matriarch.cli.terminal import table


def backup_table(head: Sequence[str], rows: Sequence[Sequence[str]], deploys: Sequence[str | None]) -> str:
    """`deploys` has the deploy that each backup preceded. Its column appears only if there is one."""
    if not any(deploys):
        return table(head, rows)
    linked = [(*row, deploy or "-") for row, deploy in zip(rows, deploys, strict=True)]
    return table((*head, "BEFORE DEPLOY"), linked)
