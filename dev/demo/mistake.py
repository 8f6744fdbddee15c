"""The demo's mistake: a DELETE without WHERE, which `matriarch undo` reverts while a later write stays."""

from __future__ import annotations

import json
import os
import sys

from dev.clients.kubectl import wait
from dev.clients.product import Cluster, Database
from dev.demo import tunnels
from dev.host import DevError, run, say

TABLES = ("Project", "ProjectFile", "ProjectMember")
CHECKSUM = "SELECT " + ", ".join(f'(SELECT sum(hashtext(t::text)) FROM "{table}" t)' for table in TABLES)


def delete_and_undo(cluster: Cluster) -> str:
    """Return a summary for the display. Raises DevError unless all rows are back."""
    say("waiting for the WAL archive's first base backup")
    wait("a base backup", lambda: cluster.status().get("backup", {}).get("bases", {}).get("backups"), timeout=300)
    with tunnels.to_primary(cluster) as uri:
        database = Database(uri, {})
        before = database.rows(CHECKSUM)
        transaction = database.value('WITH mistake AS (DELETE FROM "Project") SELECT txid_current()')
        database.execute("""UPDATE "User" SET name = 'Later' WHERE id = (SELECT min(id) FROM "User")""")
        arguments = ("undo", cluster.name, "--transaction", str(transaction), "--apply")
        say(f"matriarch {' '.join(arguments)}")
        command = (sys.executable, "-m", "matriarch.cli.main", *arguments, "-n", cluster.namespace, "--timeout=240")
        result = json.loads(
            run(*command, "-o", "json", env=os.environ | {"KUBECONFIG": str(cluster.kubectl.kubeconfig)})
        )
        if database.rows(CHECKSUM) != before or not database.rows("""SELECT FROM "User" WHERE name = 'Later'"""):
            raise DevError(f"the rows are not as expected after the undo of transaction {transaction}")
    return (
        f"matriarch {' '.join(arguments)}\n"
        f"{result['reverted']:,} rows are back in {len(result['tables'])} tables, and a later write is kept"
    )
