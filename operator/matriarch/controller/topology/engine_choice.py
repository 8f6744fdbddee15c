"""Choose the engine of a cluster with members once, and decide whether they need the operator's Citus image.

A new sharded cluster that names no engine gets Citus, and never `fdw`, whose locks and isolation differ from
PostgreSQL's. A cluster keeps the engine that it has.
"""

from __future__ import annotations

import contextlib

from matriarch.api.cluster.spec import DatabaseCluster
from matriarch.common.errors import Refused, Unavailable
from matriarch.controller import sql
from matriarch.controller.env import Env
from matriarch.controller.images import citus_image, how_to_get_citus
from matriarch.controller.restore.new_cluster import RESTORED_BY
from matriarch.controller.settings import Settings
from matriarch.controller.topology.journal import StoredJournal
from matriarch.controller.topology.view import TopologyView
from matriarch.decide.objects import status_of
from matriarch.decide.topology.members import COORDINATOR
from matriarch.decide.verdict import Readiness
from matriarch.jobs.topology_spec import EngineName
from matriarch.kube.client import Object
from matriarch.topology.engine import Problem

EXTENSION_MISSING = "ExtensionMissing"

_NEEDS_IMAGE = "needsCitusImage"  # a key of the journal
_UNNAMED_FDW = (
    "This cluster uses the engine fdw, because its spec names no engine and its image had no Citus. fdw refuses "
    "transactions that write to several shards, which most applications need. Create a cluster with engine: citus "
    "instead (docs/advanced/fdw.md), or set spec.replication.sharded.engine to fdw to keep this one."
)


async def choose_engine(view: TopologyView, journal: StoredJournal, env: Env) -> Refused | None:
    """Record the engine, or return the error that the image lacks it. That is known only when the coordinator runs.

    Raises Refused if the spec names another engine than the recorded one.
    """
    engine = _engine_of(view, journal)
    if view.sharded.engine not in (None, engine):
        message = f"spec.replication.sharded.engine: this cluster uses {engine}, which cannot change; set that"
        raise Refused(message, reason="InvalidSpec")
    if journal.state.get("engine"):
        return None
    if engine == "citus" and RESTORED_BY not in view.blueprint.cluster.metadata.annotations:
        if view.member_facts(COORDINATOR, "Joining").verdict.readiness is not Readiness.READY:
            return None
        if not await _has_citus(view.members[COORDINATOR], env):
            return _no_citus("The coordinator's image has no Citus.", view.blueprint.defaults.version)
    journal.state["engine"] = engine
    await journal.save()
    return None


def _engine_of(view: TopologyView, journal: StoredJournal) -> EngineName:
    """Return the engine that the cluster has, or will get. The status still names it if the journal was deleted."""
    reported = (status_of(view.resource).get("topology") or {}).get("engine")
    engine: EngineName = journal.state.get("engine") or reported or requested_engine(view)
    return engine


def requested_engine(view: TopologyView) -> EngineName:
    if view.mode == "multi-primary":
        return "pglogical"
    return view.sharded.engine or "citus"


def _no_citus(cause: str, version: str) -> Refused:
    other_engine = "Or set `engine: fdw` in spec.replication.sharded, and accept its limits (docs/advanced/fdw.md)."
    return Refused(f"{cause} {how_to_get_citus(version)} {other_engine}", reason=EXTENSION_MISSING)


async def check_conversion_image(spec: Object, source: DatabaseCluster | None, env: Env) -> None:
    """Raise Refused if a conversion would copy all data, only to find that its image has no Citus.

    The source runs the same default image. If it cannot be asked, the new coordinator is asked later.
    """
    version = spec["version"]
    replication = spec["replication"]
    if replication["mode"] != "sharded" or replication.get("sharded", {}).get("engine") == "fdw":
        return
    if "image" in spec or citus_image(env.settings, version) or source is None or source.spec.version != version:
        return
    stored = await env.kube.get("DatabaseCluster", source.metadata.namespace, source.name)
    with contextlib.suppress(Unavailable):
        if stored is not None and not await _has_citus(stored, env):
            raise _no_citus("The operator has no Citus image.", version)


async def _has_citus(cluster: Object, env: Env) -> bool:
    async with sql.connect(env, cluster, "postgres") as session:
        return bool(await session.fetchval("SELECT true FROM pg_available_extensions WHERE name = 'citus'"))


def record_image_need(view: TopologyView, journal: StoredJournal, settings: Settings) -> bool:
    """Return whether the members must never run the stock image, and note that in the journal's state.

    A cluster that has never had another image can use it, because `postgres.images` may name one with Citus.
    """
    if _engine_of(view, journal) != "citus":
        return False
    if _has_separate_image(view, settings):
        journal.state[_NEEDS_IMAGE] = True
    return _NEEDS_IMAGE in journal.state


def engine_advice(view: TopologyView, journal: StoredJournal, settings: Settings) -> list[Problem]:
    if journal.state.get("engine") == "fdw" and view.sharded.engine is None:
        return [Problem("EngineNotNamed", _UNNAMED_FDW)]
    if _engine_of(view, journal) != "citus" or _has_separate_image(view, settings):
        return []
    if _NEEDS_IMAGE in journal.state:
        effect = "Members keep their current image without updates, and new members cannot start."
    elif journal.members.get(COORDINATOR) != "Active":
        effect = "This cluster cannot start unless the default image has Citus."
    else:
        return []
    fix = how_to_get_citus(view.blueprint.defaults.version)
    return [Problem(EXTENSION_MISSING, f"The operator has no Citus image. {effect} {fix}")]


def _has_separate_image(view: TopologyView, settings: Settings) -> bool:
    return bool(view.blueprint.cluster.spec.image or citus_image(settings, view.blueprint.defaults.version))
