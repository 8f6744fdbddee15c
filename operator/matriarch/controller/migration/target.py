"""Find the database that a Migration changes, and the role as which it runs."""

from __future__ import annotations

from dataclasses import dataclass

from matriarch.api.database import Database
from matriarch.api.migration import MigrationSpec
from matriarch.controller.backup.context import BackupContext
from matriarch.controller.database.availability import unsupported
from matriarch.controller.database.spec import list_databases, managers
from matriarch.controller.env import Env
from matriarch.decide.database.contents import extension_subject
from matriarch.decide.verdict import Readiness, Verdict


@dataclass(frozen=True, slots=True)
class TargetDatabase:
    name: str
    owner: str  # empty while it is unknown
    is_application: bool
    resource: Database | None = None  # the one that manages it


async def read_target(spec: MigrationSpec, cluster: BackupContext, env: Env) -> TargetDatabase:
    if cluster.cluster is None or cluster.defaults is None:
        return TargetDatabase(spec.database or "", "", is_application=spec.database is None)
    name = spec.database or cluster.defaults.database
    resource = None
    if not unsupported(cluster.cluster):
        resource = managers(await list_databases(env, cluster.cluster)).get(name)
    if name == cluster.defaults.database:
        return TargetDatabase(name, cluster.defaults.owner, is_application=True, resource=resource)
    owner = resource.status.owner if resource is not None else None
    return TargetDatabase(name, owner or "", is_application=False, resource=resource)


def target_obstacle(spec: MigrationSpec, cluster: BackupContext, target: TargetDatabase) -> Verdict | None:
    """Return why no run can start in this database."""
    if cluster.is_sqlite and spec.database is not None:
        message = "A SQLite cluster has one database. Create the Migration again without spec.database."
        return Verdict.stalled("UnsupportedByEngine", message)
    if target.is_application:
        return None
    if cluster.cluster is not None and unsupported(cluster.cluster):
        message = "This cluster has only its application database. Create the Migration again without spec.database."
        return Verdict.stalled("InvalidSpec", message)
    database = target.resource
    if database is None:
        message = (
            f"No Database resource of cluster {cluster.name} declares {target.name}. Create one; it adopts an "
            "existing database. spec.database is the name in PostgreSQL, as `kubectl get mdb` shows it."
        )
        return Verdict.working("WaitingForDatabase", message)
    if not target.owner or database.status.applied_generation != database.metadata.generation:
        message = f"Waiting for Database {database.metadata.name}. {_why_not_ready(database)}"
        return Verdict.working("WaitingForDatabase", message.strip())
    return None


def awaited_extensions(database: Database | None) -> str | None:
    """Return a message about the extensions that a Database declares and has yet to install, or None.

    A Migration does not wait for the whole Database, whose policies and roles may in turn need the migration. A
    stalled Database will install only the extensions that wait for a restart, and the migrations may not need the rest.
    """
    if database is None:
        return None
    installed = database.status.extensions or {}
    missing = [
        extension.name
        for extension in database.spec.extensions or ()
        if extension.name not in installed or extension.version not in (None, installed[extension.name])
    ]
    status = database.status
    cause = _why_not_ready(database)
    if status.phase == Readiness.STALLED and status.observed_generation == database.metadata.generation:
        missing = [name for name in missing if extension_subject(name) in (status.waiting_for_restart or ())]
    if not missing:
        return None
    return f"Waiting for Database {database.metadata.name} to install {', '.join(missing)}. {cause}".strip()


def _why_not_ready(database: Database) -> str:
    return next((c.message or "" for c in database.status.conditions if (c.type, c.status) == ("Ready", "False")), "")
