"""The `site switchover` and `site failover` commands."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Annotated

import typer

from matriarch.cli.commands.recover import StepTimeout
from matriarch.cli.options import RunOptions
from matriarch.cli.terminal import usage
from matriarch.cli.tree import App
from matriarch.decide.recover.diagnosis import Request, Scenario, SiteAddress

if TYPE_CHECKING:
    from matriarch.cli.kubernetes.pod_client import PodClient
    from matriarch.decide.recover.steps import Plan

site_app = App("Move the primary role to a replica cluster at another site.")


@site_app.command(
    "switchover",
    help="Make a replica cluster the primary cluster without losing a write.\n\nThe first site is demoted and then "
    "follows. A second run continues an interrupted one.",
)
@site_app.command(
    "failover",
    help="Promote a replica cluster after the first site is lost.\n\nThe command shows what may be lost, and refuses "
    "while the first site responds.",
)
def move_primary(
    context: typer.Context,
    name: Annotated[str, typer.Argument(help="Name of the replica cluster that becomes primary.")],
    source: Annotated[
        str | None, typer.Option("--from", help="Name of the cluster at the first site. Defaults to NAME.")
    ] = None,
    source_context: Annotated[
        str | None, typer.Option("--from-context", help="Its kubeconfig context. Defaults to --context.")
    ] = None,
    source_namespace: Annotated[
        str | None, typer.Option("--from-namespace", help="Its namespace. Defaults to --namespace, then its context's.")
    ] = None,
    service: Annotated[
        str, typer.Option("--service", help="An ExternalName Service that leads to the primary.", show_default=False)
    ] = "",
    dns_name: Annotated[
        str, typer.Option("--dns-name", help="A name for external-dns to point at the primary.", show_default=False)
    ] = "",
    *,
    options: RunOptions,
    timeout: StepTimeout = 3600.0,
) -> None:
    from matriarch.cli.kubernetes.kubeconfig import connect
    from matriarch.cli.recover.diagnose import diagnose, diagnose_peer
    from matriarch.cli.recover.runner import run_procedure
    from matriarch.decide.site.plan import plan_failover, plan_switchover

    planned = context.info_name == "switchover"
    request = Request(cluster=name, scenario=Scenario.SITE, client_service=service, client_dns_name=dns_name)

    async def plan(kube: PodClient, here: str) -> Plan:
        diagnosis = await diagnose(kube, here, request)
        if source or source_context or source_namespace:
            async with connect(source_context) as other:
                address = SiteAddress(
                    source_context, source_namespace or options.namespace or other.namespace, source or name
                )
                diagnosis = replace(diagnosis, peer=await diagnose_peer(other, address, kube, here, name))
        elif planned:
            usage("Name the current primary cluster with --from, --from-context or --from-namespace.")
        return (plan_switchover if planned else plan_failover)(request, diagnosis)

    arguments = {
        "--from": source,
        "--from-context": source_context,
        "--from-namespace": source_namespace,
        "--service": service,
        "--dns-name": dns_name,
    }
    run_procedure(name, "switchover" if planned else Scenario.SITE, arguments, plan, options, timeout)
