"""Reconcile a multi-primary or sharded cluster: write its members, run one step of its engine, and report."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping
from dataclasses import replace

import asyncpg

from matriarch.common.errors import Corrupt, Refused, Unavailable
from matriarch.controller import restored_objects
from matriarch.controller.backup import health
from matriarch.controller.bootstrap.predecessor import require_no_predecessor
from matriarch.controller.bootstrap.status import forget_search
from matriarch.controller.cluster.credentials.password_sources import read_given_passwords
from matriarch.controller.cluster.spec import module_advice
from matriarch.controller.cluster.status import refuse
from matriarch.controller.conversion.parent import member_being_converted, withhold_clients
from matriarch.controller.env import Env
from matriarch.controller.restore.new_cluster import RESTORED_BY
from matriarch.controller.topology import objects
from matriarch.controller.topology.access import members_of
from matriarch.controller.topology.comparison import reconcile_comparison
from matriarch.controller.topology.engine_choice import choose_engine, engine_advice, record_image_need
from matriarch.controller.topology.home import follow_home
from matriarch.controller.topology.journal import StoredJournal, release_abandoned
from matriarch.controller.topology.recovery import periodic
from matriarch.controller.topology.recovery.lost_members import LostMembers, find_lost_members
from matriarch.controller.topology.restored_members import members_being_restored
from matriarch.controller.topology.status import report
from matriarch.controller.topology.view import TopologyView, check_spec, read_view
from matriarch.controller.writes import write_refused
from matriarch.decide.cluster.facts import Ref
from matriarch.decide.cluster.given_passwords import waiting_verdict
from matriarch.decide.topology.members import COORDINATOR, member_parameters, next_states, role_of, serves_clients
from matriarch.decide.verdict import Readiness, Verdict
from matriarch.kube.client import Object
from matriarch.kube.errors import Forbidden, Invalid, WebhookUnavailable
from matriarch.resources import names, topology
from matriarch.resources.members import CONVERTING, NEEDS_CITUS_IMAGE
from matriarch.topology.citus.engine import coordinator_defaults
from matriarch.topology.engine import Outcome, Problem, load_engine
from matriarch.topology.fdw.isolation import coordinator_parameters

log = logging.getLogger(__name__)

WORKING_POLL = 2.0  # seconds between reconciles; the members' status is polled
REFUSED_POLL = 15.0
STEP_LIMIT = 40.0  # seconds for one step of the engine, which leaves time to report


async def reconcile_topology(resource: Object, env: Env) -> float:
    """Reconcile one cluster, and return the seconds until its next reconcile. Raises Unreadable."""
    view = await read_view(resource, env)
    if copied := restored_objects.refuse_copied_members(view.existing.values()):
        await refuse(resource, copied, env)
        return REFUSED_POLL
    try:
        check_spec(view)
        given = await read_given_passwords(view.blueprint, env.kube, superuser_access=True)
        if given.missing and Ref("Secret", names.authority(view.blueprint.name)) not in view.existing:
            await refuse(resource, waiting_verdict(given.missing), env)
            return WORKING_POLL
        if (waiting := await _await_search(view, env)) is not None:
            await refuse(resource, waiting, env)
            return REFUSED_POLL if waiting.readiness is Readiness.STALLED else WORKING_POLL
        journal = await objects.open_journal(view, env)
        await objects.write_credentials(view, given.values, env)
        await objects.write_services(view, env)
        await release_abandoned(env, view.blueprint.namespace, journal)
        health.wake(env, resource)
        periodic.wake(env, resource)
        missing_extension = None
        if not (restoring := member_being_converted(view)):
            restoring = await members_being_restored(view, journal, env)
            missing_extension = await choose_engine(view, journal, env)
        lost = await _write_members(view, journal, env, restoring)
        if missing_extension is not None:  # only now, so that a corrected image reaches the coordinator
            raise missing_extension
        outcome = Outcome(members={}) if restoring else await _run_engine(view, journal, env)
        outcome = await follow_home(view, journal, withhold_clients(view, outcome), env)
        outcome = replace(outcome, problems=(*lost.problems, *outcome.problems))
        if await _record_states(view, journal, outcome, env):
            await _write_members(view, journal, env)
    except (Refused, Corrupt) as error:
        await refuse(resource, Verdict.stalled(error.reason, str(error)), env)
        return REFUSED_POLL
    except (Forbidden, Invalid, WebhookUnavailable) as error:
        await refuse(resource, write_refused(error), env)
        return REFUSED_POLL
    await reconcile_comparison(view, journal, env)
    advice = (Problem("ReviewSpec", text) for text in (*given.advice, *module_advice(view.blueprint)))
    outcome = replace(outcome, warnings=(*outcome.warnings, *advice, *engine_advice(view, journal, env.settings)))
    verdict = await report(view, journal, outcome, env)
    return min(outcome.requeue, WORKING_POLL) if verdict.readiness is Readiness.WORKING else outcome.requeue


async def _await_search(view: TopologyView, env: Env) -> Verdict | None:
    """Return a verdict while a new cluster could start empty in place of an earlier one."""
    blueprint = view.blueprint
    has_data = bool(view.members) or Ref("ConfigMap", topology.journal(blueprint.name)) in view.existing
    if has_data or blueprint.cluster.metadata.annotations.keys() & {RESTORED_BY, CONVERTING}:
        await forget_search(env, view.resource)
        return None
    first_member = topology.member_cluster(blueprint.name, view.wanted[0])
    return await require_no_predecessor(view.resource, blueprint, env, first_member)


async def _write_members(
    view: TopologyView, journal: StoredJournal, env: Env, restoring: Mapping[str, Mapping[str, str]] | None = None
) -> LostMembers:
    lost = await find_lost_members(view, journal, env)
    blueprint = view.blueprint
    engine = journal.state.get("engine")
    states = next_states(journal.members, view.wanted, frozenset(view.members), engine_chosen=engine is not None)
    needs_citus_image = record_image_need(view, journal, env.settings)
    manifests = {
        name: topology.member(
            blueprint,
            view.resource["spec"],
            name,
            _parameters(view, journal, name, state),
            serves=serves_clients(name, state),
            removed=state == "Removed",
        )
        for name, state in states.items()
        if name not in lost.withheld
    }
    journal.state["members"] = states
    await journal.save()  # before a member exists, so that none is ever forgotten
    for name, manifest in manifests.items():
        manifest["metadata"]["annotations"] |= (restoring or lost.annotations).get(name, {})
        if needs_citus_image:
            manifest["metadata"]["annotations"][NEEDS_CITUS_IMAGE] = "true"
        await objects.write_member(view, name, manifest, env)
        if states[name] == "Removed":
            await objects.delete_member(view, name, env)
    return lost


def _parameters(view: TopologyView, journal: StoredJournal, name: str, state: str) -> dict[str, str]:
    own = dict(view.blueprint.cluster.spec.parameters or {})
    engine = journal.state.get("engine")
    needed = dict(load_engine(engine).parameters(role_of(name))) if engine else {}
    if (engine, name) == ("fdw", COORDINATOR):
        needed |= coordinator_parameters(own, journal.data, state, requested=view.sharded.serializable)
    if (engine, name) == ("citus", COORDINATOR):
        own = coordinator_defaults(view.sharded.unlisted_tables) | own
    return member_parameters(own, needed)


async def _run_engine(view: TopologyView, journal: StoredJournal, env: Env) -> Outcome:
    running = any(view.member_facts(name, state).available for name, state in journal.members.items())
    if "engine" not in journal.state or view.blueprint.cluster.spec.hibernate or not running:
        return Outcome(members={})
    members = members_of(view, journal)
    try:
        with env.worker_slots.waiting():
            async with asyncio.timeout(STEP_LIMIT):
                return await load_engine(members.topology.engine).reconcile(members, journal)
    except (Unavailable, TimeoutError, asyncpg.PostgresError) as error:
        # Only the primary message is shown: the details of an error can quote a statement with a password.
        cause = getattr(error, "message", None) or str(error) or f"timed out after {STEP_LIMIT:g} s"
        log.warning("%s/%s: a step failed: %s", view.blueprint.namespace, view.blueprint.name, cause)
        return Outcome(members={}, problems=(Problem("StepFailed", f"A step failed and is retried: {cause}."),))


async def _record_states(view: TopologyView, journal: StoredJournal, outcome: Outcome, env: Env) -> bool:
    """Save the members' new states, and return whether there were any."""
    changed = {name: new.state for name, new in outcome.members.items() if journal.members.get(name) != new.state}
    journal.state["members"] = journal.members | changed
    await journal.save()
    for name, state in changed.items():
        cluster = topology.member_cluster(view.blueprint.name, name)
        await env.recorder.record(view.resource, f"Member{state}", f"Member {cluster} is {state}.", kind="Normal")
    return bool(changed)
