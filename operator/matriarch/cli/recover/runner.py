"""Show a plan, ask for confirmation, and carry out the steps that its journal does not list as finished."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any, TypeVar

from matriarch.cli import terminal
from matriarch.cli.kubernetes.kubeconfig import connect
from matriarch.cli.kubernetes.pod_client import PodClient
from matriarch.cli.kubernetes.restore_dry_run import check_restore
from matriarch.cli.options import RunOptions
from matriarch.cli.recover import evidence, instances, isolation, output, passwords, restore, sites
from matriarch.cli.recover.context import Context, StepFailed
from matriarch.cli.recover.journal import Journal, read_journal, write_journal
from matriarch.cli.terminal import confirm, show, show_json, show_result
from matriarch.common.console import ago, note, printable
from matriarch.common.errors import MatriarchError, Refused
from matriarch.decide.recover.advice import for_restored_sqlite
from matriarch.decide.recover.outcome import StepResult
from matriarch.decide.recover.steps import Action, Plan, RecoveryStep

T = TypeVar("T")
Planner = Callable[[PodClient, str], Awaitable[Plan]]

HANDLERS: Mapping[Action, Callable[[Context, RecoveryStep], Awaitable[StepResult]]] = {
    Action.KEEP_BACKUPS: evidence.keep_backups,
    Action.SAVE_EVIDENCE: evidence.save_evidence,
    Action.ISOLATE: isolation.isolate,
    Action.RESTORE: restore.restore,
    Action.VERIFY: restore.verify,
    Action.REPLACE_PASSWORDS: passwords.replace_passwords,
    Action.ADMIT_CLIENTS: isolation.admit_clients,
    Action.HIBERNATE: evidence.hibernate,
    Action.SWITCH_OVER: instances.switch_over,
    Action.AWAIT_PRIMARY: instances.await_primary,
    Action.FORCE_PROMOTION: instances.force_promotion,
    Action.RECLONE: instances.reclone,
    Action.AWAIT_READY: instances.await_ready,
    Action.PROMOTE_SITE: sites.promote_site,
    Action.FENCE_SITE: sites.fence_site,
    Action.SHARE_PASSWORD: sites.share_password,
    Action.DEMOTE_SITE: sites.demote_site,
    Action.PROMOTE_WITH_TOKEN: sites.promote_with_token,
    Action.ROUTE_CLIENTS: sites.route_clients,
    Action.AWAIT_FOLLOWING: sites.await_following,
}
_CONTINUE = "run the same command again to continue"


def run_procedure(
    cluster: str,
    procedure: str,
    arguments: dict[str, Any],
    plan: Planner,
    options: RunOptions,
    timeout: float,
    evidence_directory: Path = Path(),
) -> None:
    """Continue the cluster's unfinished `procedure`, or start one with the result of `plan`."""

    async def prepare(kube: PodClient, namespace: str) -> Journal:
        previous = await read_journal(kube, namespace, cluster, procedure)
        if previous is not None and previous.is_open and not options.start_over:
            _require_same_arguments(previous, arguments)
            note(f"continuing an unfinished plan from {ago(previous.plan.since.isoformat())}; --start-over discards it")
            return previous
        return Journal(
            cluster=cluster,
            procedure=procedure,
            arguments=arguments,
            plan=await plan(kube, namespace),
            resource_version=previous.resource_version if previous else None,
        )

    journal = _call(prepare, options, interrupted="nothing was changed")
    if options.dry_run or not journal.plan.steps:
        show_result(output.to_document(journal), output.format_plan(journal), as_json=options.as_json)
        _call(partial(_check_restores, journal), options, interrupted="nothing was changed")
        return
    note(output.format_plan(journal) + "\n")
    confirm("Carry out this plan?", yes=options.yes)

    async def execute(kube: PodClient, namespace: str) -> None:
        context = Context(
            kube=kube, namespace=namespace, cluster=cluster, timeout=timeout, evidence_directory=evidence_directory
        )
        await run_steps(context, journal)

    try:
        _call(execute, options, interrupted=_CONTINUE)
    except BaseException:
        note(output.format_stop(journal))
        raise
    finally:
        if options.as_json:
            show_json(output.to_document(journal))
    if not options.as_json:
        show(output.format_outcome(journal))


def _call(work: Callable[[PodClient, str], Awaitable[T]], options: RunOptions, *, interrupted: str) -> T:
    async def connected() -> T:
        async with connect() as kube:
            return await work(kube, options.namespace or kube.namespace)

    return terminal.run(connected(), interrupted=interrupted)


def _require_same_arguments(journal: Journal, arguments: dict[str, Any]) -> None:
    """Options may be left out when a plan is continued, but not changed."""
    if changed := [key for key, value in arguments.items() if value and value != journal.arguments.get(key)]:
        raise Refused(
            f"An unfinished plan for {journal.cluster} has another value for {', '.join(changed)}. Omit that option to "
            "continue the plan, or add --start-over to discard it.",
            reason="RecoveryUnfinished",
        )


async def _check_restores(journal: Journal, kube: PodClient, namespace: str) -> None:
    """Raise Refused where a Restore of the plan would fail, as `restore --dry-run` does."""
    for step in journal.plan.steps[len(journal.results) :]:
        if step.action is not Action.RESTORE or await kube.get("Restore", namespace, step.details["name"]) is not None:
            continue
        manifest = restore.restore_manifest(namespace, step.details)
        if "fallback" in step.details:  # The plan continues if the backup is lost.
            await kube.create(manifest, dry_run=True, strict=True)
        else:
            await check_restore(kube, manifest)


async def run_steps(context: Context, journal: Journal) -> None:
    steps = journal.plan.steps
    for step in steps[len(journal.results) :]:
        if step.action is Action.RESTORE:  # find an invalid Restore before any change
            await _validate_restore(context, step)
    await write_journal(context.kube, context.namespace, journal)
    while journal.is_open:
        step = steps[len(journal.results)]
        note(printable(f"[{len(journal.results) + 1}/{len(steps)}] {step.describe()}"))
        try:
            journal.results.append(await HANDLERS[step.action](context, step))
        except StepFailed as error:
            journal.failure = str(error)
            await write_journal(context.kube, context.namespace, journal)
            raise
        except MatriarchError:
            note(f"the step did not finish; {_CONTINUE}")
            raise
        if step.action is Action.RESTORE:
            restored = await context.kube.get("DatabaseCluster", context.namespace, step.subject)
            if restored is not None and restored["spec"].get("engine") == "sqlite":
                journal.plan = for_restored_sqlite(journal.plan)
        await write_journal(context.kube, context.namespace, journal)


async def _validate_restore(context: Context, step: RecoveryStep) -> None:
    if await context.kube.get("Restore", context.namespace, step.details["name"]) is None:
        await context.kube.create(restore.restore_manifest(context.namespace, step.details), dry_run=True, strict=True)
