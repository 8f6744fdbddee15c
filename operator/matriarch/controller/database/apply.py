"""Bring one database in line with its desired state: read the catalogs, plan, and run the changes.

A failed change does not stop the others. The operator's statements run as the superuser. SQL from the spec runs in a
session of `owner_login`, where RESET ROLE gains nothing.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field
from itertools import groupby

import asyncpg

from matriarch.common.error_text import safe_error_text
from matriarch.common.errors import Unavailable
from matriarch.controller.database import catalog, cron_jobs
from matriarch.decide.conditions import Condition
from matriarch.decide.database.audit import EXPIRY_BATCH, delete_expired, plan_audit
from matriarch.decide.database.contents import FAILURE_ADVICE, INIT_SUBJECT, extension_subject, plan_contents, plan_init
from matriarch.decide.database.desired import DesiredDatabase
from matriarch.decide.database.facts import DatabaseFacts
from matriarch.decide.database.partitions import partition_warnings, plan_partition_triggers
from matriarch.decide.database.plan import Change, Pending, Plan, SubjectKind, missing_table, stalled, waiting
from matriarch.decide.database.report import Outcome
from matriarch.decide.database.row_security import plan_row_security
from matriarch.decide.database.server import effective_owner, locale_difference, plan_server
from matriarch.decide.public_errors import STATES_WITH_VALUES, public_cause
from matriarch.postgres.managed_objects import owner_login
from matriarch.postgres.sql import quote
from matriarch.sql.sessions import SETTINGS, Connection

Connect = Callable[[str, str], AbstractAsyncContextManager[Connection]]
"""Opens a session on the primary, given the database and the user."""
RecordExtensions = Callable[[str, set[str]], Awaitable[None]]
"""Stores the database's owner and its extensions, including those that are about to be created."""

SUPERUSER = "postgres"
TIME_BUDGET = 25.0  # seconds after which no further change starts, so that a reconcile has time to write its status
EXPIRY_BATCHES = 10  # per pass

_CONNECTION_STATES = ("08", "57P", "25006")  # SQLSTATEs that `open_session` reports as Unavailable
_BUSY_STATES = ("55P03", "40P01", "55006")  # lock timeout, deadlock, template in use
_MISSING_STATES = ("42703", "42P01")  # a column, a table
_DUPLICATE_STATES = ("42710", "23505", "XX000")  # the last one is "tuple concurrently updated"


async def apply_database(
    desired: DesiredDatabase, connect: Connect, record: RecordExtensions, conflicts: Mapping[str, str]
) -> Outcome:
    """Run one pass. `conflicts` is passed on to `plan_contents`. Errors of PostgreSQL are reported in the outcome."""
    run = _Pass(desired, connect)
    subject = f"database {desired.name}"
    try:
        await run.apply(record, conflicts)
    except Unavailable as error:
        run.outcome.pending.append(waiting(subject, "ClusterNotReady", f"Cannot check the database: {error}."))
    except asyncpg.PostgresError as error:
        run.outcome.pending.append(_failure(subject, "check", error))
    return run.outcome


async def drop_database(name: str, connect: Connect) -> Pending | None:
    """Drop the database and end its sessions. Return why that failed, or None."""
    try:
        async with connect("postgres", SUPERUSER) as connection:
            await connection.execute(f"DROP DATABASE IF EXISTS {quote(name)} WITH (FORCE)")
    except Unavailable as error:
        return waiting(f"database {name}", "ClusterNotReady", f"Cannot drop the database: {error}.")
    except asyncpg.PostgresError as error:
        return _failure(f"database {name}", "drop", error)
    return None


@dataclass(slots=True)
class _Pass:
    desired: DesiredDatabase
    connect: Connect
    owner: str = ""
    outcome: Outcome = field(default_factory=Outcome)
    deadline: float | None = None

    async def apply(self, record: RecordExtensions, conflicts: Mapping[str, str]) -> None:
        desired = self.desired
        outcome = self.outcome
        async with self.connect("postgres", SUPERUSER) as connection:
            server = await catalog.read_server(connection, desired.name)
        self.owner = effective_owner(desired, server)
        outcome.locale_difference = locale_difference(desired, server.database)
        await self._run(plan_server(desired, server), "postgres")
        if outcome.pending:
            return
        outcome.owner = self.owner
        facts = await self._read()
        contents = plan_contents(desired, self.owner, server, facts, conflicts)
        changing = {item.subject for item in contents if isinstance(item, Change)}
        creating = {name for name in facts.extensions if extension_subject(name) in changing}
        await record(self.owner, creating | outcome.extensions.keys())
        if await self._run(contents, desired.name):
            facts = await self._read()
        if await self._run(plan_init(desired, self.owner, facts, contents_ready=not outcome.pending), desired.name):
            facts = await self._read()
        tables = plan_partition_triggers(desired, facts) + plan_row_security(desired, server, facts)
        await self._run(tables + plan_audit(desired.audit, self.owner, facts), desired.name)
        outcome.warnings = partition_warnings(desired, facts) + await self._check_cron_jobs(facts)
        outcome.complete = True
        if facts.audit_log is not None and facts.audit_log.has_expired_entries:
            await self._expire_entries()

    async def _read(self) -> DatabaseFacts:
        async with self.connect(self.desired.name, SUPERUSER) as connection:
            facts = await catalog.read_database(connection, self.desired, self.owner)
        self.outcome.extensions = {
            name: found.installed_version for name, found in facts.extensions.items() if found.installed_version
        }
        return facts

    async def _check_cron_jobs(self, facts: DatabaseFacts) -> list[Condition]:
        tables = [entry.table for entry in self.desired.row_security if entry.policies]
        if not tables or facts.cron_database is None or not facts.cron_database_is_open:
            return []
        async with self.connect(facts.cron_database, SUPERUSER) as connection:
            jobs = await cron_jobs.read_jobs(connection, self.desired.name)
        if not jobs:
            return []
        async with self.connect(self.desired.name, SUPERUSER) as connection:
            return await cron_jobs.check_jobs(connection, jobs, tables)

    async def _run(self, plan: Plan, database: str) -> bool:
        """Run the plan's changes in order, and return whether it had any. A failure skips the rest of its subject."""
        self.outcome.pending += [item for item in plan if isinstance(item, Pending)]
        changes = [item for item in plan if isinstance(item, Change)]
        for as_owner, group in groupby(changes, key=lambda change: change.as_owner):
            async with self.connect(database, owner_login(self.owner) if as_owner else SUPERUSER) as connection:
                if as_owner:
                    await connection.execute(f'SET ROLE {quote(self.owner)}; SET search_path = "$user", public')
                for change in group:
                    if all(item.subject != change.subject for item in self.outcome.pending):
                        await self._run_change(connection, change)
        return bool(changes)

    def _is_out_of_time(self) -> bool:
        """The budget starts with the first change, so that a pass makes progress however long its reads took."""
        self.deadline = self.deadline or time.monotonic() + TIME_BUDGET
        return time.monotonic() > self.deadline

    async def _run_change(self, connection: Connection, change: Change) -> None:
        if self._is_out_of_time():
            self.outcome.pending.append(waiting(change.subject, "Applying", "More changes follow."))
            return
        try:
            if len(change.statements) == 1:
                await connection.execute(change.statements[0])
            else:
                async with connection.transaction():
                    for statement in change.statements:
                        await connection.fetch(statement)  # unlike `execute`, this rejects a second statement
        except asyncpg.PostgresError as error:
            if getattr(error, "sqlstate", "").startswith(_CONNECTION_STATES):
                raise
            self.outcome.pending.append(_failure(change.subject, "apply", error, self.desired.init_sql or ""))
        else:
            if not change.is_routine and change.subject not in self.outcome.changed:
                self.outcome.changed.append(change.subject)

    async def _expire_entries(self) -> None:
        async with self.connect(self.desired.name, SUPERUSER) as connection:
            for _ in range(EXPIRY_BATCHES):
                if self._is_out_of_time():
                    break
                if await connection.execute(delete_expired(self.desired.audit)) != f"DELETE {EXPIRY_BATCH}":
                    return
        self.outcome.expiry_unfinished = True


def _failure(subject: str, action: str, error: asyncpg.PostgresError, sql: str = "") -> Pending:
    state = getattr(error, "sqlstate", "")
    cause = safe_error_text(error)
    if subject == INIT_SUBJECT or state.startswith(STATES_WITH_VALUES):
        cause = public_cause(f"{cause} (SQLSTATE {state})", "the primary's log", sql)
    message = f"Cannot {action} {subject}: {cause}."
    if state in _BUSY_STATES:
        return waiting(subject, "DatabaseBusy", f"{message} The operator retries.")
    # Another Database needs the same role, or the audit trigger has just marked the same column.
    if subject.startswith((SubjectKind.ROLE, SubjectKind.AUDIT_TRIGGERS)) and state in _DUPLICATE_STATES:
        return waiting(subject, "Applying", f"{message} The operator retries.")
    if subject.startswith(SubjectKind.ROW_SECURITY) and state in _MISSING_STATES:
        return missing_table(subject, f"columns and tables that {subject} uses: {safe_error_text(error)}")
    if subject != INIT_SUBJECT:
        advice = FAILURE_ADVICE.get(subject, "Correct the spec or the database; the operator retries.")
        return stalled(subject, "StatementFailed", f"{message} {advice}")
    return stalled(
        subject,
        "InitSqlFailed",
        f"{message} It was rolled back and will be retried. It runs in one transaction, without BEGIN and COMMIT, and "
        f"must end within {SETTINGS['statement_timeout']}; use a Migration for anything else.",
    )
