"""Choose the engine of a cluster with members once, and decide whether they need the operator's Citus image.

A sharded cluster that names no engine never gets that image, so that its manifest means the same in every release.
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
    requested: EngineName | None = "pglogical" if view.mode == "multi-primary" else view.sharded.engine
    if chosen := journal.state.get("engine"):
        if requested not in (None, chosen):
            message = f"spec.replication.sharded.engine: this cluster uses {chosen}, which cannot change; set that"
            raise Refused(message, reason="InvalidSpec")
        return None
    if requested in (None, "citus") and RESTORED_BY not in view.blueprint.cluster.metadata.annotations:
        if view.member_facts(COORDINATOR, "Joining").verdict.readiness is not Readiness.READY:
            return None
        has_citus = await _has_citus(view.members[COORDINATOR], env)
        if requested == "citus" and not has_citus:
            message = f"The coordinator's image has no Citus. {how_to_get_citus(view.blueprint.defaults.version)}"
            return Refused(message, reason=EXTENSION_MISSING)
        requested = "citus" if has_citus else "fdw"
    journal.state["engine"] = requested
    await journal.save()
    return None


async def check_conversion_image(spec: Object, source: DatabaseCluster | None, env: Env) -> None:
    """Raise Refused if a conversion would copy all data, only to find that its image has no Citus.

    The source runs the same default image. If it cannot be asked, the new coordinator is asked later.
    """
    version = spec["version"]
    if spec["replication"].get("sharded", {}).get("engine") != "citus":
        return
    if "image" in spec or citus_image(env.settings, version) or source is None or source.spec.version != version:
        return
    stored = await env.kube.get("DatabaseCluster", source.metadata.namespace, source.name)
    with contextlib.suppress(Unavailable):
        if stored is not None and not await _has_citus(stored, env):
            raise Refused(f"The operator has no Citus image. {how_to_get_citus(version)}", reason=EXTENSION_MISSING)


async def _has_citus(cluster: Object, env: Env) -> bool:
    async with sql.connect(env, cluster, "postgres") as session:
        return bool(await session.fetchval("SELECT true FROM pg_available_extensions WHERE name = 'citus'"))


def record_image_need(view: TopologyView, journal: StoredJournal, settings: Settings) -> bool:
    """Return whether the members must never run the stock image, and note that in the journal's state.

    A cluster that has never had another image can use it, because `postgres.images` may name one with Citus.
    """
    if not _uses_citus(view, journal):
        return False
    if _has_separate_image(view, settings):
        journal.state[_NEEDS_IMAGE] = True
    return _NEEDS_IMAGE in journal.state


def engine_advice(view: TopologyView, journal: StoredJournal, settings: Settings) -> list[Problem]:
    if journal.state.get("engine") == "fdw" and view.sharded.engine is None:
        return [Problem("EngineNotNamed", _UNNAMED_FDW)]
    if not _uses_citus(view, journal) or _has_separate_image(view, settings):
        return []
    if _NEEDS_IMAGE in journal.state:
        effect = "Members keep their current image without updates, and new members cannot start."
    elif journal.members.get(COORDINATOR) != "Active":
        effect = "This cluster cannot start unless the default image has Citus."
    else:
        return []
    fix = how_to_get_citus(view.blueprint.defaults.version)
    return [Problem(EXTENSION_MISSING, f"The operator has no Citus image. {effect} {fix}")]


def _uses_citus(view: TopologyView, journal: StoredJournal) -> bool:
    return (journal.state.get("engine") or view.sharded.engine) == "citus"


def _has_separate_image(view: TopologyView, settings: Settings) -> bool:
    return bool(view.blueprint.cluster.spec.image or citus_image(settings, view.blueprint.defaults.version))
