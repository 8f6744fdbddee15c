"""The `migrate` commands."""

from __future__ import annotations

import typer

migrate_app = typer.Typer(help="Check and deploy schema migrations.", no_args_is_help=True, rich_markup_mode=None)
