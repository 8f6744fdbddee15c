"""Keep the state of an import in the schema `matriarch_import` of both databases.

The target's row decides: writing `live` there is the commit point of a cut-over or rollback. The source's row is a
copy that may be one step behind. It pairs the two databases, and lets `cancel` clean up when the target is lost.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, field

from matriarch.common.errors import Refused
from matriarch.common.progress import ProgressTracker
from matriarch.online_import import guard, reopen
from matriarch.online_import.model import WRONG_PHASE, Options, Phase, Router, SideName
from matriarch.online_import.side import Side
from matriarch.postgres.providers import LeftOut
from matriarch.sql.catalog import Table

ENDED = (Phase.FINISHED, Phase.CANCELLED)

# Every role may read the schema, so that the database's backups keep working.
_CREATE = f"""
    CREATE SCHEMA matriarch_import;
    CREATE TABLE matriarch_import.state (side text PRIMARY KEY, state text NOT NULL);
    CREATE TABLE matriarch_import.marker (id int PRIMARY KEY, token bigint NOT NULL);
    INSERT INTO matriarch_import.marker VALUES (1, 0);
    CREATE TABLE matriarch_import.tables (name text PRIMARY KEY, size bigint, rows bigint, copied boolean);
    CREATE TABLE matriarch_import.pending (position int PRIMARY KEY, kind text, statement text);
    {guard.CREATE};
    {reopen.CREATE};
    GRANT USAGE ON SCHEMA matriarch_import TO PUBLIC;
    GRANT SELECT ON ALL TABLES IN SCHEMA matriarch_import TO PUBLIC;
    GRANT SELECT ON matriarch_import.closed TO PUBLIC
"""


@dataclass(slots=True, kw_only=True)
class State:
    """The field names are stored as JSON keys."""

    id: str
    source_identity: str
    offline: bool
    rollback: bool
    phase: Phase = Phase.COPYING
    live: SideName = "source"  # the side that may accept the application's writes
    source_read_only: bool = False  # The source had default_transaction_read_only before the import.
    renamed_roles: dict[str, str] = field(default_factory=dict)
    created_roles: list[str] = field(default_factory=list)
    # By kind, the roles with the memberships, grants, settings and password salts that the import has given them.
    copied: dict[str, list[list[str]]] = field(default_factory=dict)
    roles_without_password: list[str] = field(default_factory=list)
    replica_identities: dict[str, str] = field(default_factory=dict)  # pg_class.relreplident before the import
    pending_identities: list[str] = field(default_factory=list)  # see identities.try_identities
    schema_digest: str | None = None  # of the source's schema, once the target has its tables
    equivalent: dict[str, list[str | None]] = field(default_factory=dict)  # see description.equivalents
    sync_slots: str | None = None  # a LIKE pattern for the slots with which the target finishes an interrupted copy
    copy_started: float = 0.0
    timeline: str = ""  # of the target, when it was last known to have all changes
    verified_at: str | None = None
    pause_seconds: float | None = None
    warnings: list[str] = field(default_factory=list)  # of the last copy of the roles, and since then
    omissions: list[str] = field(default_factory=list)  # warnings about what the copy of the schema lacks
    left_out: LeftOut = field(default_factory=LeftOut)
    provider_triggers: list[str] = field(default_factory=list)  # event triggers, which are left out too
    paused_tables: list[str] = field(default_factory=list)
    agreed: list[str] | None = None  # see description.fingerprints; only between two major versions
    failure: str = ""  # of the last `start`
    # By publisher, the subscription's libpq settings without secrets. Only a superuser can read them in the catalog.
    connections: dict[str, dict[str, str]] = field(default_factory=dict)

    @property
    def should_replicate(self) -> bool:
        return self.phase == Phase.FOLLOWING or (self.phase == Phase.CUT_OVER and self.rollback)

    def replicates(self, table: Table) -> bool:
        return not (self.offline or table.unlogged or table.identifier in self.paused_tables)


@dataclass(frozen=True, slots=True)
class ImportRun:
    """What the steps of one command share."""

    source: Side
    target: Side
    state: State
    options: Options
    tracker: ProgressTracker
    router: Router | None
    is_trial: bool = False  # The check rolls back its changes, and stores no state.

    @property
    def live(self) -> Side:
        return self.source if self.state.live == "source" else self.target

    @property
    def follower(self) -> Side:
        return self.target if self.state.live == "source" else self.source

    async def save(self) -> None:
        if not self.is_trial:
            await write_state(self.target, self.state)
            await write_state(self.source, self.state)


async def create_state(side: Side, state: State) -> None:
    async with side.session.transaction():
        await side.session.execute(_CREATE)
        await side.session.execute(
            "INSERT INTO matriarch_import.state VALUES ($1, $2)", side.name, json.dumps(asdict(state))
        )
        if side.name == "target":
            await guard.close(side)


async def write_state(side: Side, state: State) -> None:
    await side.session.execute("UPDATE matriarch_import.state SET state = $1", json.dumps(asdict(state)), timeout=60)


async def read_state(side: Side) -> State | None:
    if not await side.session.fetchval("SELECT to_regclass('matriarch_import.state') IS NOT NULL"):
        return None
    (row,) = await side.session.fetch("SELECT side, state FROM matriarch_import.state")
    if row["side"] != side.name:
        raise Refused(
            f"The database given as the {side.name} is the {row['side']} of an import. --url and --to stay the same "
            "for all of its commands, also for a rollback. Finish it before you start another.",
            reason=WRONG_PHASE,
        )
    fields = json.loads(row["state"])
    left_out = LeftOut(**{kind: tuple(names) for kind, names in fields.get("left_out", {}).items()})
    return State(**fields | {"phase": Phase(fields["phase"]), "left_out": left_out})


def paired_state(on_source: State | None, on_target: State | None, source_identity: str) -> State | None:
    """Return the state of the import between these two databases. Raise Refused if they do not belong together."""
    if on_target is None:
        if on_source is None or on_source.phase in ENDED:
            return on_source
        problem = "The source is being imported into another database. Check --to, or cancel that import."
    elif on_source.id != on_target.id if on_source else on_target.source_identity != source_identity:
        problem = "The target belongs to another import. Check --url and --to."
    elif on_source and on_source.live == "target" and on_target.phase in _BEFORE_COMMIT:
        problem = "The source was cut over, but this target has no record of that. It may be an older copy."
    else:
        return on_target
    raise Refused(problem, reason=WRONG_PHASE)


_BEFORE_COMMIT = (Phase.COPYING, Phase.FOLLOWING, Phase.COPIED, Phase.CUTTING_OVER)
