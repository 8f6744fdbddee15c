"""Options that several commands share.

A command may take a dataclass of options as one parameter, and hand it on as it is (see `tree.py`). These classes have
no `repr`, because a URL can contain a password.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Annotated, ClassVar

import typer

from matriarch.cli.kubernetes.name_completion import complete_cluster
from matriarch.cli.terminal import usage
from matriarch.common.units import parse_size
from matriarch.settings.store_syntax import STORE_URL_HELP

Name = Annotated[
    str | None, typer.Argument(help="Name of a DatabaseCluster.", show_default=False, autocompletion=complete_cluster)
]
ClusterName = Annotated[str, typer.Argument(help="Name of a DatabaseCluster.", autocompletion=complete_cluster)]
Namespace = Annotated[
    str | None, typer.Option("--namespace", "-n", help="Defaults to the namespace of the kubeconfig context.")
]
Store = Annotated[
    str | None,
    typer.Option(
        "--store",
        help=f"An {STORE_URL_HELP}, or a directory. Defaults to the project's stores. "
        "Append ?as-of=TIME to read an earlier S3 state.",
    ),
]
Endpoint = Annotated[
    str | None, typer.Option("--endpoint", help="Server URL, for a store outside AWS, Google and Azure.")
]
KeyFile = Annotated[
    list[Path] | None,
    typer.Option("--key-file", help="Encryption key file. BACKUP_ENCRYPTION_KEY can supply the key instead."),
]
Json = Annotated[str, typer.Option("--output", "-o", help="Output format: text or json.")]
BackupId = Annotated[str, typer.Option("--backup", help="Backup name, ID, backup-DATE-IDPREFIX, or latest.")]
Databases = Annotated[
    list[str] | None, typer.Option("--database", "-d", help="Include only this database. Can be repeated.")
]
Jobs = Annotated[
    int,
    typer.Option(
        "--jobs",
        "-j",
        min=1,
        max=16,
        help="Threads for a physical backup (about 50 MiB each), or sessions for the directory format.",
    ),
]
MaxRate = Annotated[
    str | None, typer.Option("--max-rate", help="Limit in uncompressed bytes per second, such as 20Mi.")
]
Unencrypted = Annotated[
    bool, typer.Option("--allow-unencrypted", help="Accept an unencrypted backup, which cannot be authenticated.")
]
Yes = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")]
Wait = Annotated[bool, typer.Option("--wait/--no-wait", help="Wait until the operation completes or fails.")]
Timeout = Annotated[float, typer.Option("--timeout", help="Maximum time to wait, in seconds.")]
WorkTimeout = Annotated[
    float | None,
    typer.Option("--timeout", help="Maximum time to wait, in seconds. By default, as long as the work advances."),
]
PROMOTION_TIMEOUT = 180.0
"""Seconds to wait. The operator gives up on a switchover after a minute, and a slow API server delays its report."""


@dataclass(frozen=True, kw_only=True, repr=False)
class OutputOptions:
    output: Json = "text"

    def __post_init__(self) -> None:
        wants_json(self.output)  # Refuse an unknown format before the command changes anything.

    @property
    def as_json(self) -> bool:
        return wants_json(self.output)


@dataclass(frozen=True, kw_only=True, repr=False)
class StoreOptions(OutputOptions):
    store: Store = None
    endpoint: Endpoint = None
    key_file: KeyFile = None

    needs_key: ClassVar[bool] = True

    @property
    def waives_encryption(self) -> bool:
        return bool(getattr(self, "unencrypted", False) or getattr(self, "allow_unencrypted", False))


@dataclass(frozen=True, kw_only=True, repr=False)
class CatalogOptions(StoreOptions):
    """For a command that also works without a key. With --store, it takes none from `.env` alone."""

    needs_key: ClassVar[bool] = False


@dataclass(frozen=True, kw_only=True, repr=False)
class RunOptions(OutputOptions):
    """How `recover` and `site` carry out their plan."""

    yes: Yes = False
    dry_run: Annotated[bool, typer.Option("--dry-run", help="Show the diagnosis and the plan, and change nothing.")] = (
        False
    )
    start_over: Annotated[
        bool, typer.Option("--start-over", help="Discard an unfinished plan instead of continuing it.")
    ] = False
    namespace: Namespace = None


def wants_json(output: str) -> bool:
    if output not in ("text", "json"):
        usage(f"--output must be text or json, not {output}.")
    return output == "json"


_MIN_RATE = 1 << 20  # same as api.backup.options.MIN_BYTES_PER_SECOND, whose import would load pydantic


def parse_rate(text: str | None) -> int | None:
    """Parse `--max-rate` into bytes per second, with the same minimum as the resources' `maxRate` field."""
    if text is None:
        return None
    rate = parse_size(text) or 0
    if rate < _MIN_RATE:
        usage(f"--max-rate must be at least 1Mi, in bytes per second (such as 20Mi), not {text}.")
    return rate
