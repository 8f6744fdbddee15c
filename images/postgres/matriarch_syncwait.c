/*
 * Close the connection when a wait for synchronous replication is cancelled.
 *
 * PostgreSQL commits locally and then waits for its standbys. If that wait is cancelled (statement_timeout,
 * pg_cancel_backend, a driver's timeout), COMMIT succeeds with a warning that few drivers show, although a failover may
 * lose the transaction. With this library the client sees a lost connection instead. That correctly reports the outcome
 * as unknown, which every client must handle anyway.
 *
 * The only sign of a cancelled wait is the warning from SyncRepWaitForLSN() (syncrep.c), so the log hook looks for a
 * warning from that function. The hook cannot raise an error: the transaction is committed and holds its locks, so an
 * error would become a panic. It does what PostgreSQL does for a session that is terminated in that wait, and makes the
 * backend exit at the next safe point. The socket is shut down at once, because a response could be sent before that
 * point. (PostgreSQL turns off whereToSendOutput instead. The session then prints a "backend>" prompt as it exits, and
 * a buffered response may still be sent.)
 *
 * Two-phase commits wait in the same function. Background workers have no client, but other processes rely on their
 * commits, so they exit too and the process that started them notices. Parallel workers write nothing and never wait.
 *
 * If Citus is loaded, the library also keeps failovers and restore points from dividing a transaction between members.
 * docs/decisions/unlisted-tables.md describes the cases.
 */
#include "postgres.h"

#include <sys/socket.h>
#include <unistd.h>

#include "access/xact.h"
#include "catalog/pg_namespace.h"
#include "executor/executor.h"
#include "fmgr.h"
#include "libpq/libpq-be.h"
#include "miscadmin.h"
#include "nodes/extensible.h"
#include "replication/syncrep.h"
#include "storage/latch.h"
#include "storage/lmgr.h"
#include "storage/pmsignal.h"
#include "storage/proc.h"
#include "tcop/tcopprot.h"
#include "utils/builtins.h"
#include "utils/elog.h"
#include "utils/guc.h"
#include "utils/guc_tables.h"
#include "utils/lsyscache.h"
#include "utils/memutils.h"
#include "utils/wait_event.h"

PG_MODULE_MAGIC;

static emit_log_hook_type next_hook = NULL;
static GucEnumCheckHook next_check = NULL;
static ExecutorStart_hook_type next_executor_start = NULL;

/* The state of the current transaction. */
static bool wrote_through_citus = false;
static bool is_coordinated = false;
static Oid	commit_records = InvalidOid;	/* pg_dist_transaction, once the commit has begun */

static bool
starts_with(const char *string, const char *prefix)
{
	return string != NULL && strncmp(string, prefix, strlen(prefix)) == 0;
}

static bool
wrote_locally(void)
{
	return TransactionIdIsValid(GetTopTransactionIdIfAny());
}

/* Whether the current commit is the coordinator's decision, or the second phase on a shard. */
static bool
is_citus_two_phase_commit(void)
{
	if (OidIsValid(commit_records) && CheckRelationOidLockedByMe(commit_records, RowExclusiveLock, false))
		return true;
	return starts_with(debug_query_string, "COMMIT PREPARED 'citus_");
}

/*
 * Continue a cancelled wait, because other members would act on a commit that a failover can still undo. The backend
 * is in the queue of waiters until the log hook returns. The agent kills a server whose shutdown waits too long for it.
 */
static void
finish_wait(void)
{
	for (;;)
	{
		ResetLatch(MyLatch);
		if (MyProc->syncRepState != SYNC_REP_WAITING)
			break;
		if (WaitLatch(MyLatch, WL_LATCH_SET | WL_POSTMASTER_DEATH, -1, WAIT_EVENT_SYNC_REP) & WL_POSTMASTER_DEATH)
			_exit(2);
	}
	SetLatch(MyLatch);
}

static void
end_connection(ErrorData *edata)
{
	if (edata->elevel == WARNING && edata->funcname != NULL && strcmp(edata->funcname, "SyncRepWaitForLSN") == 0)
	{
		edata->output_to_client = false;
		if (edata->hint == NULL)
			edata->hint = MemoryContextStrdup(ErrorContext,
											  "The connection is closed, so that the client takes the outcome as unknown.");
		if (MyProcPort != NULL)
			(void) shutdown(MyProcPort->sock, SHUT_RDWR);
		ProcDiePending = true;
		InterruptPending = true;
		if (is_citus_two_phase_commit())
			finish_wait();
	}
	if (next_hook != NULL)
		next_hook(edata);
}

static bool
is_citus_write(const PlannedStmt *statement)
{
	const Plan *plan = statement->planTree;
	ListCell   *cell;

	if (!IsA(plan, CustomScan) || !starts_with(((const CustomScan *) plan)->methods->CustomName, "Citus"))
		return false;
	/* Citus's plan for a SELECT shows a writing CTE only in its permissions. */
	foreach(cell, statement->permInfos)
	{
		if (lfirst_node(RTEPermissionInfo, cell)->requiredPerms & (ACL_INSERT | ACL_UPDATE | ACL_DELETE))
			return true;
	}
	return statement->commandType != CMD_SELECT;
}

/*
 * Outside a transaction block, Citus commits a write to one shard at once, even that of an AFTER trigger. It waits for
 * the local commit if the transaction has an intermediate result, and exports no more direct way to ask for that.
 */
static void
begin_coordinated_transaction(void)
{
	PGFunction	create_result = (PGFunction) load_external_function("$libdir/citus", "create_intermediate_result", true, NULL);

	DirectFunctionCall2(create_result, CStringGetTextDatum("matriarch"), CStringGetTextDatum("SELECT 1"));
	is_coordinated = true;
}

static void
track_citus_writes(QueryDesc *query, int flags)
{
	/* Citus evaluates the statement's functions here, and they can write local tables. */
	next_executor_start(query, flags);
	if (!is_citus_write(query->plannedstmt))
		return;
	wrote_through_citus = true;
	if (!is_coordinated && !IsTransactionBlock() && !IsInParallelMode() && wrote_locally())
		begin_coordinated_transaction();
}

/*
 * Citus does not count plain local tables as a participant. With one shard, it commits there and then locally, without
 * two phases. citus_create_restore_point() locks pg_dist_transaction, so this lock keeps it from running in between.
 */
static void
exclude_restore_points(void)
{
	if (OidIsValid(commit_records) && wrote_through_citus && wrote_locally())
		LockRelationOid(commit_records, RowShareLock);
}

/*
 * The wait also ends when the postmaster dies. Citus would then commit on its shards what a failover can undo on the
 * coordinator. Exiting leaves their transactions prepared, for the next primary to decide.
 */
static void
exit_without_postmaster(void)
{
	if (ProcDiePending && IsUnderPostmaster && !PostmasterIsAliveInternal())
		_exit(2);
}

static void
guard_citus_commit(XactEvent event, void *argument)
{
	if (event == XACT_EVENT_PRE_COMMIT && OidIsValid(MyDatabaseId))
	{
		commit_records = get_relname_relid("pg_dist_transaction", PG_CATALOG_NAMESPACE);
		exclude_restore_points();
		return;
	}
	if (event == XACT_EVENT_COMMIT)
		exit_without_postmaster();
	wrote_through_citus = false;
	is_coordinated = false;
	commit_records = InvalidOid;
}

/* The hook sees only messages that are logged. For the server log, LOG ranks between ERROR and FATAL. */
static bool
hides_warnings(int level)
{
	return level > WARNING || level == LOG;
}

/* A refusal would also fail a restore of a function that has such a level in its SET clause. */
static bool
check_log_min_messages(int *newval, void **extra, GucSource source)
{
	if (hides_warnings(*newval))
		*newval = WARNING;
	return next_check == NULL || next_check(newval, extra, source);
}

void
_PG_init(void)
{
	struct config_generic *record;

	if (!process_shared_preload_libraries_in_progress)
		return;
	next_hook = emit_log_hook;
	emit_log_hook = end_connection;
	/* Citus is loaded first, and the newest callback runs first. */
	if (GetConfigOption("citus.version", true, false) != NULL)
	{
		RegisterXactCallback(guard_citus_commit, NULL);
		next_executor_start = ExecutorStart_hook != NULL ? ExecutorStart_hook : standard_ExecutorStart;
		ExecutorStart_hook = track_citus_writes;
	}

	if (hides_warnings(log_min_messages))
	{
		ereport(LOG, (errmsg("setting log_min_messages to warning, because a higher level hides cancelled replication waits")));
		SetConfigOption("log_min_messages", "warning", PGC_POSTMASTER, PGC_S_OVERRIDE);
	}
	record = find_option("log_min_messages", false, false, ERROR);
	if (record->vartype != PGC_ENUM)
		ereport(FATAL, (errmsg("matriarch_syncwait does not support this server: log_min_messages is not an enum")));
	next_check = ((struct config_enum *) record)->check_hook;
	((struct config_enum *) record)->check_hook = check_log_min_messages;
}
