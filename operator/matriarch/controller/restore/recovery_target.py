"""Ask the source cluster how much WAL must be archived before a point-in-time recovery (PITR) can reach its target.

The archive alone cannot show whether anything was committed between its last commit and the target time, or whether
more WAL is still to come. The source's primary knows, and switches to a new WAL segment so that the current one is
archived. The same applies to a recent restore point, transaction or LSN, and to `latest`: everything that existed when
the Restore was created is in WAL by the time the primary is asked.
"""

from __future__ import annotations

from datetime import UTC, datetime

from matriarch.api.restore import Restore, SourceWal
from matriarch.common.errors import Refused, Unavailable
from matriarch.controller.agent_client import AgentCredentials
from matriarch.controller.backup.context import gather, is_archive_location
from matriarch.controller.cluster.view import agent_credentials
from matriarch.controller.env import Env
from matriarch.controller.restore.source import RestoreSourceState
from matriarch.decide.ha import lease_codec
from matriarch.decide.restore.recovery_target import LATEST_TARGET_TIMEOUT, is_settled, wait_for
from matriarch.decide.verdict import Verdict
from matriarch.resources import names


async def resolve_source_wal(env: Env, restore: Restore, source: RestoreSourceState) -> tuple[Restore, Verdict | None]:
    """Return the Restore with `status.sourceWal` set, or a reason to wait. The position is fetched only once."""
    if restore.status.source_wal is not None:
        return restore, None
    source_wal = await _ask(env, restore, source)
    if source_wal is None or isinstance(source_wal, Verdict):
        return restore, source_wal
    status = restore.status.model_copy(update={"source_wal": source_wal})
    return restore.model_copy(update={"status": status}), None


async def _ask(env: Env, restore: Restore, source: RestoreSourceState) -> SourceWal | Verdict | None:
    """Return the source primary's WAL position, or a Verdict if the Restore must wait.

    Return None if the recovery must rely on the archive as it is, for example because the source is deleted, archives
    to another location, or does not archive.
    """
    desired = restore.spec.recovery_target
    now = env.now()
    if desired is None or desired.to == "immediate" or source.cluster is None or source.place is None:
        return None
    if source.place.as_of is not None:  # An earlier state of the bucket never gets the newest WAL.
        return None
    moment = datetime.fromisoformat(desired.time) if desired.time is not None else None
    if moment is not None and moment > now:
        return None
    context = await gather(restore.metadata.namespace, source.cluster.metadata.name, env)
    if (
        context.cluster is None
        or context.cluster.metadata.deletion_timestamp
        or not is_archive_location(context, source.place)
    ):
        return None
    unanswered = (
        wait_for(moment, now) if moment is not None else wait_for(_creation_time(restore), now, LATEST_TARGET_TIMEOUT)
    )
    if moment is not None and not is_settled(moment, now):
        return unanswered
    try:
        response = await env.agents.end_segment(*await primary_agent(env, context.namespace, context.name))
    except (Refused, Unavailable):  # a switchover or an archiver restart; retried for a while
        return unanswered
    if moment is None or is_settled(moment, datetime.fromtimestamp(float(response["at"]), UTC)):
        return SourceWal(timeline=int(response["timeline"]), lsn=str(response["lsn"]))
    return unanswered


def _creation_time(restore: Restore) -> datetime:
    return datetime.fromisoformat(restore.metadata.creation_timestamp or "")


async def primary_agent(env: Env, namespace: str, cluster: str) -> tuple[AgentCredentials, str, str]:
    """Return the credentials, name and address for a call to the primary's agent. Raises Unavailable."""
    lease = await env.kube.get("Lease", namespace, cluster)
    authority = await env.kube.get("Secret", namespace, names.authority(cluster))
    credentials = agent_credentials(namespace, cluster, authority)
    try:
        holder = lease_codec.from_manifest(lease).state.holder if lease is not None else None
    except ValueError:
        holder = None
    if holder is None or credentials is None:
        raise Unavailable(f"{cluster} has no primary")
    pod = await env.kube.get("Pod", namespace, holder.instance)
    ip = ((pod or {}).get("status") or {}).get("podIP")
    if not ip:
        raise Unavailable(f"{holder.instance} has no address")
    return credentials, holder.instance, ip
