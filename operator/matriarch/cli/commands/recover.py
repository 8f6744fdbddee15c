"""The `recover` command."""

from __future__ import annotations

from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from matriarch.cli.options import ClusterName, RunOptions
from matriarch.cli.terminal import usage
from matriarch.common.typed_time import to_rfc3339
from matriarch.decide.recover.diagnosis import Request, Scenario

if TYPE_CHECKING:
    from matriarch.cli.kubernetes.pod_client import PodClient
    from matriarch.decide.recover.steps import Plan

StepTimeout = Annotated[float, typer.Option("--timeout", min=1, max=604_800, help="Seconds to wait for one step.")]

_ONLY_FOR = {
    "--before": (Scenario.CORRUPTION, Scenario.RANSOMWARE),
    "--as-of": (Scenario.RANSOMWARE,),
    "--in-place": (Scenario.CORRUPTION,),
    "--instance": (Scenario.HARDWARE,),
}


def recover(
    name: ClusterName,
    scenario: Annotated[Scenario, typer.Option("--scenario", case_sensitive=False, help="What has happened.")],
    before: Annotated[
        str | None,
        typer.Option("--before", help="Restore the state before this time, such as '2026-03-01 14:05:00+00'."),
    ] = None,
    as_of: Annotated[
        str | None,
        typer.Option("--as-of", help="Read a versioned S3 bucket as it was at this time, before backups were deleted."),
    ] = None,
    copy_name: Annotated[
        str | None, typer.Option("--as", help="Name of the restored copy. Defaults to NAME-recovered.")
    ] = None,
    in_place: Annotated[
        bool, typer.Option("--in-place", help="Replace corrupt data instead of restoring into a copy.")
    ] = False,
    backup: Annotated[str | None, typer.Option("--backup", help="Name of the Backup to start from.")] = None,
    restore_file: Annotated[
        Path | None, typer.Option("--restore-file", help="A Restore manifest that names the store to restore from.")
    ] = None,
    instances: Annotated[
        list[str] | None, typer.Option("--instance", help="An instance whose hardware has failed. Can be repeated.")
    ] = None,
    evidence_directory: Annotated[
        Path, typer.Option("--evidence-dir", help="Where to save logs and sessions after an attack.")
    ] = Path(),
    *,
    options: RunOptions,
    timeout: StepTimeout = 86400.0,
) -> None:
    """Recover a cluster from corruption, a hardware failure, a lost site or ransomware.

    The command diagnoses the cluster, shows a plan and asks before it changes anything. A second run continues an
    interrupted one. It ends with the recovery time and the data loss, beside the cluster's objectives.
    """
    from matriarch.cli.recover.diagnose import diagnose
    from matriarch.cli.recover.runner import run_procedure
    from matriarch.decide.recover.plan import plan_recovery

    request = Request(
        cluster=name,
        scenario=scenario,
        before=_parse_time("--before", before) if before is not None else None,
        as_of=_parse_time("--as-of", as_of) if as_of is not None else None,
        copy_name=copy_name,
        in_place=in_place,
        backup=backup,
        failed_instances=tuple(instances or ()),
        restore_spec=_read_restore_spec(restore_file) if restore_file is not None else None,
    )
    arguments = {
        "--before": request.before and request.before.isoformat(),
        "--as-of": request.as_of and request.as_of.isoformat(),
        "--as": copy_name,
        "--in-place": in_place,
        "--backup": backup,
        "--instance": instances,
        "--restore-file": request.restore_spec,
    }
    for option, scenarios in _ONLY_FOR.items():
        if arguments[option] and scenario not in scenarios:
            usage(f"{option} applies only to --scenario {' and '.join(scenarios)}.")
    for first, second in (("--as", "--in-place"), ("--backup", "--restore-file"), ("--backup", "--as-of")):
        if arguments[first] and arguments[second]:
            usage(f"Specify either {first} or {second}.")
    arguments["--from"] = arguments.pop("--backup")  # its key in stored journals

    async def plan(kube: PodClient, namespace: str) -> Plan:
        return plan_recovery(request, await diagnose(kube, namespace, request))

    run_procedure(name, scenario, arguments, plan, options, timeout, evidence_directory)


def _parse_time(option: str, text: str) -> datetime:
    try:
        time = datetime.fromisoformat(to_rfc3339(text))
    except ValueError:
        time = None
    if time is None or time.tzinfo is None or not 2000 <= time.year < 9999:
        usage(f"{option} needs a time with its zone, such as '2026-03-01 14:05:00+00', not {text!r}.")
    return time.astimezone(UTC)


def _read_restore_spec(file: Path) -> dict[str, Any]:
    import json

    import yaml

    try:
        documents = list(yaml.safe_load_all(file.read_bytes()))
    except OSError as error:
        usage(f"Cannot read {file}: {error.strerror}.")
    except (ValueError, yaml.YAMLError):  # the error would quote the file, which may also hold Secrets
        usage(f"{file} is not valid YAML.")
    manifests = [document for document in documents if isinstance(document, dict)]
    specs = [manifest.get("spec") for manifest in manifests if manifest.get("kind") == "Restore"]
    spec = specs[0] if len(specs) == 1 and isinstance(specs[0], dict) else {}
    store = spec["source"].get("store") if isinstance(spec.get("source"), dict) else None
    if not all(isinstance(part, dict) for part in (store, spec.get("target", {}), spec.get("recoveryTarget", {}))):
        usage(f"{file} must contain one Restore with spec.source.store, as shown in docs/backup/restore.md.")
    # YAML reads an unquoted time as a datetime.
    return dict(json.loads(json.dumps(spec, default=lambda value: to_rfc3339(str(value)))))
