"""Check that a backup reads the expected server, and describe that server for the manifest."""

from __future__ import annotations

from matriarch import __version__
from matriarch.common.errors import Refused
from matriarch.common.reasons import Reason
from matriarch.repository.manifest_body import Origin
from matriarch.repository.spec import ClusterIdentity
from matriarch.sql.server import ServerFacts


def require_system(cluster: ClusterIdentity | None, facts: ServerFacts) -> None:
    """Raise Refused (BadSpec) if the server's system identifier is not the cluster's."""
    expected = cluster.system_identifier if cluster else None
    if expected is not None and expected != facts.system_identifier:
        raise Refused(
            f"The server has system identifier {facts.system_identifier}, but the cluster has {expected}; check "
            "the connection.",
            reason=Reason.BAD_SPEC,
        )


def origin_of(cluster: ClusterIdentity | None, facts: ServerFacts, *tools: str) -> Origin:
    """Build the `origin` section of a manifest. Raises the same error as `require_system`.

    `tools` lists the other programs that made the backup, with their versions.
    """
    require_system(cluster, facts)
    return Origin(
        namespace=cluster.namespace if cluster else None,
        cluster=cluster.name if cluster else None,
        cluster_uid=cluster.uid if cluster else None,
        instance=facts.instance,
        system_identifier=facts.system_identifier,
        timeline=facts.timeline,
        source=facts.role,
        server_version=facts.version,
        tool_version=", ".join((f"matriarch {__version__}", *tools)),
    )
