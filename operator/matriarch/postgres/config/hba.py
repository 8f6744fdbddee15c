"""Render pg_hba.conf and pg_ident.conf.

PostgreSQL counts voters by application name, so the roles that could use such a name accept only certificates of this
cluster's instances (S7). Application clients use a password over TLS. The first matching rule applies. Pure.
"""

from __future__ import annotations

import re
from collections.abc import Iterable

AGENT_MAP = "agent"
INSTANCES_MAP = "agents"
SERVER_MAP = "server"

_HBA = """\
# Written by Matriarch; changes are overwritten.
# type   database     user                              address  method
local    all          postgres                                   peer map={agent}
local    all          matriarch_monitor,matriarch_insights       peer map={agent}
local    all          all                                        {server}
hostssl  replication  matriarch_stream,matriarch_clone  all      cert map={instances}
hostssl  postgres     matriarch_rewind,matriarch_stream  all     cert map={instances}
hostssl  replication,postgres  matriarch_replica        all      cert
hostssl  all          matriarch_backup                  all      cert
hostssl  all          "/^matriarch_as_"                 all      cert
hostssl  all          "/^matriarch_search_"             all      {pooler}
hostssl  postgres     matriarch_pooler                  all      {pooler}
hostssl  all          postgres                          all      {superuser}
host     all          postgres,"/^matriarch_"           all      reject
host     replication  all                               all      reject
{own}hostssl  all          all                               all      {clients}
host     all          all                               all      reject
"""

_IDENT = """\
# Written by Matriarch; changes are overwritten.
# map    certificate or system user     role
{agent}    {system_user}    postgres
{agent}    {system_user}    matriarch_monitor
{agent}    {system_user}    matriarch_insights
{server}    {system_user}    all
{instances}    "/^{cluster}-[1-9]$"    matriarch_stream
{instances}    "/^{cluster}-[1-9]$"    matriarch_clone
{instances}    "/^{cluster}-[1-9]$"    matriarch_rewind
"""


def render_hba(
    *,
    superuser_access: bool = False,
    clients: bool = True,
    client_rules: Iterable[str] = (),
    connects_to_itself: bool = False,
) -> str:
    """Render pg_hba.conf.

    Without `superuser_access`, a remote superuser login needs the certificate that restores use (CN `postgres`).
    `clients=False` closes the connection gate. A primary that has just started may have commits that were never
    acknowledged, and clients must not read them until enough voters have them too.

    `client_rules` come from `normalize_rules`. They follow the lines that decide every login of the superuser, of
    Matriarch's roles and of physical replication, so they cannot affect those.

    `connects_to_itself` is for Citus, which logs in as its client's role. It admits only the server's own OS user on
    the Unix socket, who can already log in there as the superuser.
    """
    superuser = "scram-sha-256" if superuser_access else "cert"
    return _HBA.format(
        agent=AGENT_MAP,
        instances=INSTANCES_MAP,
        server=f"peer map={SERVER_MAP}" if connects_to_itself and clients else "reject",
        superuser=superuser,
        own="".join(f"{rule}\n" for rule in client_rules) if clients else "",
        pooler="cert" if clients else "reject",  # the pooler's own login shows whether clients are admitted
        clients="md5" if clients else "reject",  # `md5` uses SCRAM, except for MD5 hashes from an older server
    )


def render_ident(cluster: str, system_user: str) -> str:
    """Render pg_ident.conf.

    `system_user` is the agent's OS user, and the only one that maps to `postgres` on the Unix socket. Raise ValueError
    for names with characters that are special in these files.
    """
    if not re.fullmatch(r"[a-z0-9]([a-z0-9.-]*[a-z0-9])?", cluster):
        msg = f"invalid cluster name: {cluster!r}"
        raise ValueError(msg)
    if not re.fullmatch(r"[a-z_][a-z0-9_.-]*", system_user):
        msg = f"invalid system user name: {system_user!r}"
        raise ValueError(msg)
    pattern = cluster.replace(".", r"\.")
    return _IDENT.format(
        agent=AGENT_MAP, instances=INSTANCES_MAP, server=SERVER_MAP, cluster=pattern, system_user=system_user
    )
