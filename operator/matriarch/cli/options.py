"""Options that several commands share."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from matriarch.cli.kubernetes.name_completion import complete_cluster
from matriarch.cli.terminal import usage
from matriarch.common.units import parse_size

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
        help="An s3://, gs:// or azure:// URL, or a directory. Append ?as-of=TIME to read an earlier S3 state.",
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
Wait = Annotated[bool, typer.Option("--wait/--no-wait", help="Wait until the operation completes or fails.")]
Timeout = Annotated[float, typer.Option("--timeout", help="Maximum time to wait, in seconds.")]
PROMOTION_TIMEOUT = 180.0
"""Seconds to wait. The operator gives up on a switchover after a minute, and a slow API server delays its report."""


def wants_json(output: str) -> bool:
    if output not in ("text", "json"):
        usage(f"--output must be text or json, not {output}.")
    return output == "json"


_MIN_RATE = 1 << 20  # same as api.backup.options.LEAST; importing it would load pydantic for every command


def parse_rate(text: str | None) -> int | None:
    """Parse `--max-rate` into bytes per second, with the same minimum as the resources' `maxRate` field."""
    if text is None:
        return None
    rate = parse_size(text) or 0
    if rate < _MIN_RATE:
        usage(f"--max-rate must be at least 1Mi, in bytes per second (such as 20Mi), not {text}.")
    return rate
