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
 */
#include "postgres.h"

#include <sys/socket.h>
#include <unistd.h>

#include "access/xact.h"
#include "fmgr.h"
#include "libpq/libpq-be.h"
#include "miscadmin.h"
#include "storage/pmsignal.h"
#include "utils/elog.h"
#include "utils/guc.h"
#include "utils/guc_tables.h"
#include "utils/memutils.h"

PG_MODULE_MAGIC;

static emit_log_hook_type next_hook = NULL;
static GucEnumCheckHook next_check = NULL;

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
	}
	if (next_hook != NULL)
		next_hook(edata);
}

/*
 * The wait also ends when the postmaster dies. Citus would then commit on its shards what a failover can undo on the
 * coordinator. Exiting leaves their transactions prepared, for the next primary to decide.
 */
static void
exit_without_postmaster(XactEvent event, void *argument)
{
	if (event == XACT_EVENT_COMMIT && ProcDiePending && IsUnderPostmaster && !PostmasterIsAliveInternal())
		_exit(2);
}

/* The hook sees only messages that are logged. For the server log, LOG ranks between ERROR and FATAL. */
static bool
hides_warnings(int level)
{
	return level > WARNING || level == LOG;
}

static bool
check_log_min_messages(int *newval, void **extra, GucSource source)
{
	if (hides_warnings(*newval))
	{
		GUC_check_errdetail("Cancelled waits for synchronous replication are detected by their warning, which must be logged.");
		GUC_check_errhint("Set log_min_messages to warning or lower.");
		return false;
	}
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
		RegisterXactCallback(exit_without_postmaster, NULL);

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
