"""Decide which facts about a PostgreSQL server need attention. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

from matriarch.insights.postgresql import health_facts as facts
from matriarch.reports.activity import RunningStatement
from matriarch.reports.insights import Finding, Severity, Value

_MAX_LISTED = 20  # items that are reported individually
MIB = 1 << 20
LOCK_WAIT_SECONDS = 1.0  # as log_lock_waits with the default deadlock_timeout
CRITICAL_LOCK_WAIT_SECONDS = 60.0
IDLE_SECONDS = 300.0
CONNECTION_SHARE = 0.8
CRITICAL_CONNECTION_SHARE = 0.95
AGE, CRITICAL_AGE = 500_000_000, 1_500_000_000  # PostgreSQL refuses writes shortly before 2**31
SLOT_BYTES = 256 * MIB
SLOT_SECONDS = 3600.0
DEAD_ROWS, DEAD_SHARE = 10_000, 0.4  # By default, autovacuum starts at a share of 1/6.
BLOAT_BYTES = 32 * MIB
TABLE_BLOAT_SHARE, INDEX_BLOAT_SHARE = 0.5, 0.7  # Random inserts leave a healthy B-tree up to half empty.
SEQUENCE_SHARE = 0.75
CRITICAL_SEQUENCE_SHARE = 0.9

_BACKUP_APPLICATIONS = ("pg_dump", "matriarch")


def _severity(*, critical: bool) -> Severity:
    return "critical" if critical else "warning"


def _rounded(seconds: float | None) -> float | None:
    return None if seconds is None else round(seconds, 1)


def _session_evidence(session: RunningStatement) -> dict[str, Value]:
    return {
        "pid": session.pid,
        "role": session.role,
        "application": session.application,
        "state": session.state,
        "transactionSeconds": _rounded(session.transaction_seconds),
    }


def blocking_chains(sessions: Sequence[RunningStatement]) -> Iterator[Finding]:
    """Report each session that blocks others without waiting itself. PostgreSQL resolves cycles on its own."""
    by_pid = {session.pid: session for session in sessions}
    waiters: dict[int, set[int]] = defaultdict(set)
    for session in sessions:
        for blocker in session.blocked_by:
            waiters[blocker].add(session.pid)
    for pid in sorted(waiters):
        root = by_pid.get(pid, RunningStatement(pid))
        if root.blocked_by:
            continue
        blocked: set[int] = set()
        level = waiters[pid]
        depth = 0
        while level:
            blocked |= level
            level = {waiter for blocked_pid in level for waiter in waiters.get(blocked_pid, ())} - blocked
            depth += 1
        longest = max((by_pid[blocked_pid] for blocked_pid in blocked), key=lambda session: session.waiting_seconds)
        if longest.waiting_seconds < LOCK_WAIT_SECONDS:
            continue
        name = f"process {pid}" if pid else "a prepared transaction"
        yield Finding(
            id="blocking-chain",
            severity=_severity(critical=longest.waiting_seconds >= CRITICAL_LOCK_WAIT_SECONDS),
            subject=name,
            title=f"{name.capitalize()} blocks {len(blocked)} session{'s' * (len(blocked) != 1)}",
            fix="Commit or roll back its transaction. Terminating the process rolls the transaction back."
            if pid
            else "Find it in pg_prepared_xacts, and end it with COMMIT PREPARED or ROLLBACK PREPARED.",
            evidence={
                **_session_evidence(root),
                "blockedSessions": len(blocked),
                "blockedPids": ", ".join(map(str, sorted(blocked)[:_MAX_LISTED])),
                "chainDepth": depth,
                "waitingSeconds": _rounded(longest.waiting_seconds),
                "statementId": root.id,
            },
            sql=f"SELECT pg_terminate_backend({pid});" if pid else None,
            database=root.database or longest.database,
            query=root.query,
        )


def idle_transactions(sessions: Iterable[RunningStatement]) -> Iterator[Finding]:
    for session in sessions:
        if session.state != "idle in transaction" or (session.age_seconds or 0) < IDLE_SECONDS:
            continue
        is_backup = (session.application or "").startswith(_BACKUP_APPLICATIONS)
        yield Finding(
            id="idle-transaction",
            severity="info" if is_backup else "warning",
            subject=f"process {session.pid}",
            title=f"Process {session.pid} is idle in a transaction, which keeps its locks and can hold back vacuum",
            fix="A running backup holds its snapshot this way. Wait for it to finish."
            if is_backup
            else "Make the application commit or roll back, and set idle_in_transaction_session_timeout.",
            evidence={**_session_evidence(session), "idleSeconds": _rounded(session.age_seconds)},
            sql=None if is_backup else f"SELECT pg_terminate_backend({session.pid});",
            database=session.database,
            query=session.query,
        )


def forgotten_transactions(prepared: Iterable[facts.PreparedTransaction]) -> Iterator[Finding]:
    for transaction in prepared:
        if transaction.age_seconds >= IDLE_SECONDS:
            yield Finding(
                id="prepared-transaction",
                severity="warning",
                subject=f"transaction {transaction.transaction_id}",
                title=f"The prepared transaction {transaction.transaction_id} keeps its locks and holds back vacuum",
                fix="Find it in pg_prepared_xacts, and end it with COMMIT PREPARED or ROLLBACK PREPARED.",
                evidence={"ageSeconds": _rounded(transaction.age_seconds)},
                database=transaction.database,
            )


def connections_near_limit(limits: Iterable[facts.ConnectionLimit]) -> Iterator[Finding]:
    for limit in limits:
        if limit.used < limit.allowed * CONNECTION_SHARE:
            continue
        subject = "server" if limit.scope == "server" else f"{limit.scope} {limit.name}"
        setting = "max_connections" if limit.scope == "server" else "its CONNECTION LIMIT"
        yield Finding(
            id="connections-near-limit",
            severity=_severity(critical=limit.used >= limit.allowed * CRITICAL_CONNECTION_SHARE),
            subject=subject,
            title=f"The {subject} uses {limit.used} of {limit.allowed} connections",
            fix="`matriarch inspect connections` shows the clients. Shrink their pools, connect through a pooler, or "
            f"raise {setting}.",
            evidence={"connections": limit.used, "allowedConnections": limit.allowed},
        )


def wraparound(ages: Iterable[facts.DatabaseAge]) -> Iterator[Finding]:
    for entry in ages:
        # Autovacuum does not have to freeze before freeze_max_age, so reaching that age is normal.
        if entry.age < min(max(AGE, entry.freeze_max_age * 1.25), CRITICAL_AGE):
            continue
        vacuum = "vacuum this database as a superuser" if entry.allows_connections else "wait for autovacuum"
        yield Finding(
            id="wraparound",
            severity=_severity(critical=entry.age >= CRITICAL_AGE),
            subject=f"{entry.counter} IDs of {entry.database}",
            title=f"The database {entry.database} has used {entry.age / 2**31:.0%} of its {entry.counter} IDs",
            fix=f"End old transactions and drop abandoned replication slots, then {vacuum}. "
            "PostgreSQL refuses writes when the IDs run out.",
            evidence={
                "age": entry.age,
                "freezeMaxAge": entry.freeze_max_age,
                "remainingIds": 2**31 - entry.age,
            },
            sql="VACUUM;" if entry.allows_connections else None,
            database=entry.database,
        )


def inactive_slots(slots: Iterable[facts.InactiveSlot]) -> Iterator[Finding]:
    for slot in slots:
        harmful = slot.lost or (slot.retained_bytes or 0) >= SLOT_BYTES
        if slot.on_standby and not harmful:
            continue  # A standby keeps copies of the primary's slots for a failover.
        effect = "has lost the WAL that it needs" if slot.lost else "is inactive, and retains WAL"
        yield Finding(
            id="inactive-slot",
            severity="warning" if harmful or (slot.inactive_seconds or 0) >= SLOT_SECONDS else "info",
            subject=slot.name,
            title=f"The replication slot {slot.name} {effect}",
            fix="Drop the slot, and set up its replica or subscriber again."
            if slot.lost
            else "Start its replica or subscriber again. Drop the slot only if that consumer is gone for good.",
            evidence={
                "type": slot.type,
                "retainedBytes": slot.retained_bytes,
                "inactiveSeconds": _rounded(slot.inactive_seconds),
            },
            sql=f"SELECT pg_drop_replication_slot('{slot.name}');",  # The name has only a-z, 0-9 and _.
        )


def invalid_indexes(database: str, indexes: Iterable[facts.InvalidIndex]) -> Iterator[Finding]:
    for index in indexes:
        sql: str | None
        if index.partitioned:
            fix = "Create the index on each partition that lacks it, then ALTER INDEX ... ATTACH PARTITION."
            sql = None
        elif index.on_hypertable:  # TimescaleDB refuses REINDEX INDEX and CONCURRENTLY.
            fix = "A build stopped before its last chunk. Drop the index, and create it again."
            sql = f"DROP INDEX IF EXISTS {index.name};"
        elif index.name.rstrip('"0123456789').endswith(("_ccnew", "_ccold")):
            fix = "An interrupted REINDEX left this copy. Drop it."
            sql = f"DROP INDEX CONCURRENTLY {index.name};"
        else:
            fix = "A concurrent build failed. Remove the cause, such as duplicate keys, and rebuild or drop the index."
            sql = f"REINDEX INDEX CONCURRENTLY {index.name};"
        yield Finding(
            id="invalid-index",
            severity="warning",
            subject=index.name,
            title=f"The index {index.name} is invalid, so queries cannot use it",
            fix=fix,
            evidence={"table": index.table},
            sql=sql,
            database=database,
        )


def dead_rows(database: str, tables: Iterable[facts.DeadRows]) -> Iterator[Finding]:
    for table in tables:
        share = table.dead_rows / max(1, table.dead_rows + table.live_rows)
        if table.dead_rows >= DEAD_ROWS and share >= DEAD_SHARE:
            yield Finding(
                id="dead-rows",
                severity="warning",
                subject=table.table,
                title=f"{share:.0%} of the rows in {table.table} are dead",
                fix="Vacuum the table. If the dead rows remain, an old transaction or a replication slot holds them. "
                "If they return, lower the table's autovacuum_vacuum_scale_factor.",
                evidence={
                    "deadRows": table.dead_rows,
                    "liveRows": table.live_rows,
                    "sinceVacuumSeconds": _rounded(table.seconds_since_vacuum),
                },
                sql=f"VACUUM (ANALYZE) {table.table};",
                database=database,
            )


def bloat(database: str, relations: Iterable[facts.RelationSize]) -> Iterator[Finding]:
    for relation in relations:
        wasted = relation.size_bytes - relation.needed_bytes
        tolerated_share = INDEX_BLOAT_SHARE if relation.is_index else TABLE_BLOAT_SHARE
        if wasted < max(BLOAT_BYTES, relation.size_bytes * tolerated_share):
            continue
        if relation.is_index:
            fix = "Rebuild the index. Reads and writes continue meanwhile."
            sql = f"REINDEX INDEX CONCURRENTLY {relation.name};"
        else:
            fix = (
                "New rows will reuse the space. To release it now, use pg_repack, or VACUUM FULL in a maintenance "
                "window: it blocks reads and writes, and needs space for a copy."
            )
            sql = f"VACUUM (FULL, ANALYZE) {relation.name};"
        yield Finding(
            id="bloat",
            severity="warning",
            subject=relation.name,
            title=f"About {wasted / relation.size_bytes:.0%} of {relation.name} is unused space",
            fix=fix,
            evidence={"sizeBytes": relation.size_bytes, "estimatedUnusedBytes": wasted},
            sql=sql,
            database=database,
        )


def sequence_exhaustion(database: str, sequences: Iterable[facts.SequenceUse]) -> Iterator[Finding]:
    for sequence in sequences:
        # A descending sequence is mirrored, so that all values grow.
        sign = 1 if sequence.increment > 0 else -1
        low, high = sorted((sign * sequence.minimum, sign * sequence.maximum))
        column_high = 2 ** (8 * (sequence.column_bytes or 8) - 1) - (sign > 0)
        if sequence.cycles and high <= column_high:
            continue
        limit = min(high, column_high)
        origin = max(low, min(sign * sequence.start, 0))
        last = sign * sequence.last_value
        share = min(1.0, (last - origin) / (limit - origin)) if limit > origin else 1.0
        if share < SEQUENCE_SHARE:
            continue
        column_is_full = column_high <= high and sequence.column_bytes in (2, 4)
        steps = [f"ALTER TABLE {sequence.table} ALTER COLUMN {sequence.column} TYPE bigint;"] if column_is_full else []
        if high < 2**63 - 1:
            steps.append(f"ALTER SEQUENCE {sequence.name} AS bigint NO {'MAXVALUE' if sign > 0 else 'MINVALUE'};")
        obstacle = ""
        if column_is_full and sequence.dependents:  # PostgreSQL would reject the statement.
            steps = []
            obstacle = f" In the same migration, drop and create again: {sequence.dependents}."
        column = f"{sequence.table}.{sequence.column}" if sequence.table else None
        yield Finding(
            id="sequence-exhaustion",
            severity=_severity(critical=share >= CRITICAL_SEQUENCE_SHARE),
            subject=sequence.name,
            title=f"The sequence {sequence.name} has used {share:.0%} of "
            + (f"the values that fit into {column}" if column_is_full else "its values"),
            fix="In a new migration, change the column and those that refer to it to bigint, before inserts fail. "
            "Change them in your ORM's schema too, or its next migration reverts this. "
            f"It rewrites the table and blocks it meanwhile.{obstacle}"
            if column_is_full
            else "Extend the sequence's range, or restart it in an unused range, before inserts fail.",
            evidence={
                "lastValue": sequence.last_value,
                "limit": sign * limit,
                "remainingValues": max(0, (limit - last) // abs(sequence.increment)),
                "column": column,
            },
            sql=" ".join(steps) or None,
            database=database,
        )
