"""Give a Job access to the members, with the cluster's mounted Secrets."""

from __future__ import annotations

import ssl
from contextlib import AbstractAsyncContextManager
from pathlib import Path

from matriarch.common.migration_paths import CREDENTIALS_FOLDER, SUPERUSER_FOLDER
from matriarch.common.x509 import relax_x509_checks
from matriarch.jobs.topology_spec import Member, Topology
from matriarch.sql.sessions import Connection, open_session
from matriarch.topology.engine import Members


def mounted_members(topology: Topology) -> Members:
    """Read `<cluster>-superuser` from SUPERUSER_FOLDER and `<cluster>-app` from CREDENTIALS_FOLDER."""
    superuser = Path(SUPERUSER_FOLDER, "password").read_text().strip()
    owner = Path(CREDENTIALS_FOLDER, "password").read_text().strip()
    tls = relax_x509_checks(ssl.create_default_context(cafile=Path(SUPERUSER_FOLDER, "ca.crt")))

    def connect(member: Member, *, as_owner: bool = False) -> AbstractAsyncContextManager[Connection]:
        user, password = (topology.owner, owner) if as_owner else ("postgres", superuser)
        return open_session(
            f"member {member.name}", member.host, topology.database, user, password, tls, port=member.port
        )

    return Members(topology=topology, connect=connect, superuser_password=superuser, owner_password=owner)
