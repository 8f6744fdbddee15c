"""A multi-tenant application that a release sets up: a Migration, DatabaseRoles, row policies and an audit trail."""

from __future__ import annotations

import uuid
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import asyncpg
import pytest

from dev.clients.kubectl import Object, has_condition, wait
from dev.clients.product import Cluster, Database, resource

TIMEOUT = 420.0  # seconds; a deploy runs four Jobs
SCHEMA = """
CREATE TABLE note (id integer PRIMARY KEY, tenant text NOT NULL, body text NOT NULL, token text);
INSERT INTO note VALUES (1, 'a', 'one', 'private'), (2, 'b', 'two', 'private'), (3, 'a', 'three', 'private');
"""
ROLES = {
    "analytics": {"preset": "read-only", "bypassRowSecurity": True},
    "worker": {"grants": [{"tables": ["note"], "privileges": ["SELECT", "UPDATE"]}]},
}
DATABASE = {
    "rowSecurity": [
        {"table": "note", "policies": [{"name": "own", "using": "tenant = current_setting('app.user_id', true)"}]}
    ],
    "audit": {"tables": ["note"], "redact": ["token"]},
}


@dataclass
class Application:
    cluster: Cluster
    files: dict[str, str] = field(default_factory=dict)
    secrets: dict[str, Mapping[str, str]] = field(default_factory=dict)  # by role, as the release wrote them
    last_run: int = 0
    audit_entries: list[tuple[Any, ...]] = field(default_factory=list)

    @classmethod
    def install(cls, cluster: Cluster) -> Application:
        application = cls(cluster)
        application._deploy("notes", SCHEMA, backup={"enabled": False})
        application._apply("Database", "app", DATABASE)
        for role, spec in ROLES.items():
            application._apply("DatabaseRole", role, {"name": role, **spec})
        application._wait_until_ready()
        application.secrets = {role: application._secret(role) for role in ROLES}
        application.rotate_password()  # The upgrade happens during this rotation's overlap.
        application.check_unchanged()
        return application

    def check_unchanged(self) -> None:
        """Check that credentials, privileges, policies and the audit trail work, and that no migration ran again."""
        self._wait_until_ready()
        assert self._wait("Migration", "notes")["status"]["run"]["number"] == self.last_run
        for role, secret in self.secrets.items():
            current = self._secret(role)
            assert [key for key, value in secret.items() if current.get(key) != value] == []
        assert self._client("analytics").value("SELECT count(*) FROM note") == 3
        for role in ROLES:
            with pytest.raises(asyncpg.InsufficientPrivilegeError):
                self._client(role).execute("DELETE FROM note")
        assert _ids_as_tenant(self.cluster.database(), "a", "SELECT id FROM note") == [1, 3]
        self._check_audit_trail()

    def deploy_backfill(self, column: str) -> None:
        """Add a column and fill it. The migration must reach the rows of every tenant exactly once."""
        sql = f"ALTER TABLE note ADD {column} text DEFAULT ''; UPDATE note SET {column} = {column} || upper(body);"
        self._deploy(column, sql, rehearse=True)
        values = self._client("analytics").rows(f"SELECT {column} FROM note ORDER BY id")
        assert values == [("ONE",), ("TWO",), ("THREE",)]
        self.check_unchanged()

    def check_drift_is_corrected(self) -> None:
        """Check that the operator still manages the objects that the release created."""
        owner = self.cluster.database()
        owner.execute("ALTER POLICY own ON note USING (true); GRANT DELETE ON note TO worker")
        corrected = "SELECT NOT EXISTS (SELECT FROM note) AND NOT has_table_privilege('worker', 'note', 'DELETE')"
        wait("the policy and the grant to be reverted", lambda: owner.value(corrected), timeout=TIMEOUT, poll=1)

    def rotate_password(self) -> None:
        """Rotate the worker's password, and check that the previous and the new credentials both work."""
        previous = self._client("worker")
        annotation = f"matriarch.dev/rotate={uuid.uuid4().hex}"
        self.cluster.kubectl.run("annotate", "--overwrite", "dbrole/worker", "-n", self.cluster.namespace, annotation)
        wait("new credentials", lambda: self._client("worker").user != previous.user, timeout=TIMEOUT, poll=1)
        self.secrets["worker"] = self._secret("worker")
        for client in (previous, self._client("worker")):
            assert _ids_as_tenant(client, "b", "SELECT id FROM note") == [2]

    def _check_audit_trail(self) -> None:
        assert _ids_as_tenant(self._client("worker"), "b", "UPDATE note SET token = 'new' RETURNING id") == [2]
        *earlier, newest = entries = self.cluster.database().rows(
            "SELECT id, action, record_id, new_values ->> 'token' FROM audit.audit_log WHERE user_id = 'b' ORDER BY id"
        )
        assert earlier == self.audit_entries
        assert newest[1:] == ("UPDATE", "2", "[redacted]")
        self.audit_entries = entries

    def _deploy(self, name: str, sql: str, **spec: object) -> None:
        self.files[f"{len(self.files) + 1:03}_{name}.sql"] = sql
        reference = {"name": f"notes-{len(self.files)}"}
        config_map = {"apiVersion": "v1", "kind": "ConfigMap", "metadata": reference, "data": self.files}
        self.cluster.kubectl.apply(config_map, namespace=self.cluster.namespace)
        self._apply("Migration", "notes", {"tool": "sql", "source": {"configMap": reference}, **spec})
        status = self._wait("Migration", "notes")["status"]
        assert (status["history"]["appliedCount"], status["history"]["pendingCount"]) == (len(self.files), 0)
        self.last_run = status["run"]["number"]

    def _apply(self, kind: str, name: str, spec: Object) -> None:
        manifest = resource(kind, name, {"cluster": self.cluster.name, **spec})
        self.cluster.kubectl.apply(manifest, namespace=self.cluster.namespace)

    def _wait_until_ready(self) -> None:
        self._wait("Database", "app", "TablesProtected")
        for role in ROLES:
            self._wait("DatabaseRole", role)

    def _wait(self, kind: str, name: str, condition: str = "Ready") -> Object:
        def read() -> Object:
            return self.cluster.kubectl.require(kind, name, self.cluster.namespace)

        def poll() -> Object | None:
            found = read()
            assert not has_condition(found, "Stalled"), found["status"]
            return found if has_condition(found, condition) else None

        return wait(f"{condition} of {kind} {name}", poll, timeout=TIMEOUT, poll=1, show=lambda: str(read()))

    def _secret(self, role: str) -> Mapping[str, str]:
        return self.cluster.kubectl.secret(f"{role}-credentials", self.cluster.namespace)

    def _client(self, role: str) -> Database:
        uri = self._secret(role)["uri"]
        return Database(uri, self.cluster.kubectl.resolve(uri))


def _ids_as_tenant(database: Database, tenant: str, query: str) -> list[int]:
    async def fetch(connection: asyncpg.Connection) -> list[int]:
        await connection.execute("SELECT set_config('app.user_id', $1, false)", tenant)
        return sorted(row["id"] for row in await connection.fetch(query))

    return database.run(fetch)
