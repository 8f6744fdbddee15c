"""Run `matriarch topology plan` on a cluster or a URL. Manifests go to stdout, and obstacles and notes to stderr."""

from __future__ import annotations

import asyncio
import json
import ssl
from dataclasses import asdict, replace
from datetime import UTC, datetime

import asyncpg
import yaml

from matriarch.cli import terminal
from matriarch.cli.conversion.plan import DEPENDANTS, ConversionPlan, plan_conversion
from matriarch.cli.conversion.survey import PlanOptions, Survey, survey_database
from matriarch.cli.kubernetes.cluster import call, get_cluster
from matriarch.cli.kubernetes.connect import read_login, require_server
from matriarch.cli.kubernetes.pod_client import PodClient
from matriarch.cli.kubernetes.tunnel import HOST, Tunnel
from matriarch.cli.terminal import Exit, show, show_json
from matriarch.common.console import note, printable, warn
from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Refused, Unavailable
from matriarch.kube.client import Object
from matriarch.resources.members import PARENT_LABEL, members
from matriarch.sql.server import Server
from matriarch.sql.sessions import Connection, open_session

TIME_LIMIT = 300.0  # seconds for reading the catalog
_INTERRUPTED = "nothing was changed"
CHANGE_TITLES = {
    "sql": "Add this SQL to the application's migrations",
    "prisma": "Change the Prisma schema",
    "django": "Add this module to the Django project",
}


def plan_cluster(name: str, namespace: str | None, options: PlanOptions) -> ConversionPlan:
    async def work(kube: PodClient, here: str) -> ConversionPlan:
        source = await get_cluster(kube, here, name)
        if members(source) or PARENT_LABEL in source["metadata"].get("labels", {}):
            message = f"{name} is a multi-primary or sharded cluster, or a member of one. Name an ordinary cluster."
            raise Refused(message, reason="UnsupportedByMode")
        require_server(source, replica=False)
        login = await read_login(kube, here, name)
        tls = ssl.create_default_context(cadata=login.ca)
        tls.check_hostname = False  # The certificate has only in-cluster names.
        async with (
            Tunnel(kube, here, name, replica=False).listen(0) as port,
            open_session(name, HOST, login.database, login.user, login.password or "", tls, port=port) as session,
        ):
            survey = await _survey(session, options, source)
        lists = await asyncio.gather(*(kube.list(kind, here) for kind in DEPENDANTS))
        dependants = [each for found in lists for each in found if each["spec"].get("cluster") == name]
        plan = plan_conversion(survey, options, source, dependants, datetime.now(UTC))
        target = plan.cluster["metadata"]["name"]
        if await kube.get("DatabaseCluster", here, target) is None:
            return plan
        return replace(plan, obstacles=[*plan.obstacles, f"{target} exists already. Choose another name with --as."])

    return call(work, namespace, interrupted=_INTERRUPTED)


def plan_url(url: str, options: PlanOptions) -> ConversionPlan:
    async def work() -> ConversionPlan:
        server = Server.from_url(url)
        if server.database in (None, "", "postgres"):
            raise Refused("The URL must name the application's database, which cannot be postgres.", reason="Usage")
        session = await server.connect_as_application(str(server.database), name="matriarch plan", schema=None)
        try:
            survey = await _survey(session, options, None)
        finally:
            session.terminate()
        return plan_conversion(survey, options, None, (), datetime.now(UTC))

    return terminal.run(work(), line=lambda: "Reading the catalog", interrupted=_INTERRUPTED)


async def _survey(session: Connection, options: PlanOptions, source: Object | None) -> Survey:
    try:
        async with asyncio.timeout(TIME_LIMIT):
            return await survey_database(session, options, source)
    except TimeoutError as error:
        raise Unavailable(f"Cannot read the catalog within {TIME_LIMIT:g} s. Check for locks.") from error
    except (OSError, asyncpg.InterfaceError, asyncpg.PostgresError) as error:
        raise Unavailable(printable(f"Cannot read the catalog: {safe_error_text(error)}.")) from error


def _as_yaml(manifest: Object) -> str:
    return yaml.safe_dump(json.loads(json.dumps(manifest)), sort_keys=False)  # A shared value would become an alias.


def show_change(plan: ConversionPlan, name: str) -> None:
    """Print one change alone, for a file. Obstacles do not fail this, because the change is what removes some."""
    if text := getattr(plan.changes, name):
        show(text)
    else:
        note(f"The plan has nothing for --change {name}.")


def show_plan(plan: ConversionPlan, *, as_json: bool) -> None:
    if as_json:
        show_json(asdict(plan))
    else:
        show("# Stop the application before you apply this: writes after the backup are not converted.")
        show("---\n".join(map(_as_yaml, plan.manifests)))
        show("# The Restore creates this cluster. Add it to Git only once the Restore is complete.")
        show("\n".join(f"#   {line}" for line in _as_yaml(plan.cluster).splitlines()))
        for name, title in CHANGE_TITLES.items():
            if text := getattr(plan.changes, name):
                lines = (f"    {printable(line)}".rstrip() for line in text.split("\n"))
                note("\n".join([f"{title} (--change {name} prints it alone):", "", *lines, ""]))
        for label, messages in (("note", plan.notes), ("obstacle", plan.obstacles)):
            for message in messages:
                note(printable(f"{label}: {message}"))
        note(f"Obstacles to fix first: {len(plan.obstacles)}." if plan.obstacles else "No obstacles were found.")
        if plan.changes.sql:
            warn("Deploy the printed SQL before you shard. Without it, those foreign keys and their cascades are lost.")
    if plan.obstacles:
        raise SystemExit(Exit.DEGRADED)
