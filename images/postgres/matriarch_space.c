/*
 * Keep clients' statements out of the space that is reserved on the volume.
 *
 * PostgreSQL crashes when it cannot create a WAL segment. The agent makes transactions read-only before that, but this
 * affects neither a running statement nor a client that asks for READ WRITE, and a bulk load can take the remaining
 * space between two of the agent's polls. So each backend measures the free space itself: before a statement, and from
 * a timer while it runs. It measures once a second on an empty volume, and more often as the volume fills.
 *
 * matriarch_space.reserved includes the ballast, so releasing the ballast gives writers nothing. The reserve is left
 * for checkpoints, for DROP and TRUNCATE, and for reads, which write WAL when they set hint bits.
 * operator/matriarch/decide/instance/disk_space.py chooses its size.
 */
#include "postgres.h"

#include <fcntl.h>
#include <limits.h>
#include <linux/magic.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <time.h>
#include <unistd.h>

#include "access/xact.h"
#include "access/xlog.h"
#include "commands/defrem.h"
#include "executor/executor.h"
#include "executor/instrument.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "tcop/utility.h"
#include "utils/guc.h"
#include "utils/timeout.h"

PG_MODULE_MAGIC;

#define BALLAST "../ballast"	/* relative to the data directory (the working directory) */
#define MB ((int64) 1 << 20)
#define FASTEST (4 * MB)		/* bytes per ms at which a volume can fill */
#define MIN_INTERVAL 5			/* ms between measurements */
#define MAX_INTERVAL 1000
#define SMALL_WRITE MB			/* enough for a change of the catalogs */
#define SMALL_SORT (16 * MB)
#define XFS_EXTENT (8192 * MB)	/* XFS grants or refuses a request of up to this size as a whole */
#define RECLAIM_ATTEMPTS 2		/* another backend may extend the file during the first, until its own timer fires */

typedef enum
{
	SPACE_ENOUGH,
	SPACE_RESERVED,				/* only the reserve is left */
	SPACE_EXHAUSTED				/* and of that, less than two WAL segments */
} SpaceLevel;

/* A nested statement counts as the higher of its own kind and its caller's. */
typedef enum
{
	NO_STATEMENT,
	READS,						/* also a plain VACUUM */
	ALTERS,						/* DDL, which may or may not rewrite a table */
	WRITES,
	FREES
} StatementKind;

static ExecutorRun_hook_type next_run;
static ExecutorFinish_hook_type next_finish;
static ProcessUtility_hook_type next_utility;

static int	reserved_mb = 0;
static TimeoutId timer = MAX_TIMEOUTS;	/* not registered yet */

/* These are shared with the timer's signal handler. */
static volatile SpaceLevel level = SPACE_ENOUGH;
static volatile int64 level_expires = 0;
static volatile StatementKind running = NO_STATEMENT;
static volatile bool cancelled = false;
static volatile bool is_standby = false;
static volatile int64 wal_at_start;
static volatile int64 temporary_at_start;
static volatile int64 written_at_last_check;

/*
 * XFS sets aside as much space again behind a growing file, and reports it as used. It takes that space back from
 * synced files when a request does not fit. Safe in a signal handler.
 */
static void
reclaim_preallocation(void)
{
	int			file = open(".", O_TMPFILE | O_WRONLY | O_CLOEXEC, 0600);

	if (file < 0)
		return;
	syncfs(file);
	fallocate(file, 0, 0, XFS_EXTENT);
	close(file);
}

/* Update the level if it has expired, and return the ms for which it is valid. Safe in a signal handler. */
static int
measure(void)
{
	struct timespec clock;
	struct statfs volume;
	struct stat file;
	int64		now;
	int64		free_bytes;
	int64		ballast = 0;
	int64		spare;
	int64		minimum = 2 * (int64) wal_segment_size;
	bool		had_enough = level == SPACE_ENOUGH;
	bool		may_reclaim;

	clock_gettime(CLOCK_MONOTONIC, &clock);
	now = (int64) clock.tv_sec * 1000 + clock.tv_nsec / 1000000;
	if (now < level_expires)
		return level_expires - now;
	level = SPACE_ENOUGH;
	level_expires = now + MAX_INTERVAL;
	if (statfs(".", &volume) != 0 || volume.f_blocks == 0)
		return MAX_INTERVAL;
	if (stat(BALLAST, &file) == 0)	/* while the agent allocates it, it has blocks but no size yet */
		ballast = Max(file.st_size, file.st_blocks * 512);
	free_bytes = (int64) volume.f_bavail * volume.f_frsize;
	/* Syncing is slow, so this happens only as space runs out, and not once the agent has stopped writes. */
	may_reclaim = had_enough && !is_standby && !DefaultXactReadOnly && volume.f_type == XFS_SUPER_MAGIC;
	for (int i = 0; may_reclaim && i < RECLAIM_ATTEMPTS && free_bytes + ballast < reserved_mb * MB; i++)
	{
		reclaim_preallocation();
		if (statfs(".", &volume) == 0)
			free_bytes = (int64) volume.f_bavail * volume.f_frsize;
	}
	spare = free_bytes + ballast - reserved_mb * MB;
	if (spare < 0)
	{
		/* The WAL that is still in memory may need a new segment before the agent's next poll. */
		if (free_bytes < minimum && ballast > 0 && !is_standby && truncate(BALLAST, 0) == 0)
			free_bytes += ballast;
		level = free_bytes < minimum ? SPACE_EXHAUSTED : SPACE_RESERVED;
	}
	level_expires = now + Max(MIN_INTERVAL, Min(spare / FASTEST, MAX_INTERVAL));
	return level_expires - now;
}

static bool
is_refused(StatementKind kind)
{
	return (kind == WRITES && level != SPACE_ENOUGH) || (kind == ALTERS && level == SPACE_EXHAUSTED);
}

/* Return whether the running statement is still writing, and has written more than its kind may at this level. */
static bool
writes_too_much(void)
{
	int64		wal = pgWalUsage.wal_bytes - wal_at_start;
	int64		temporary = (pgBufferUsage.temp_blks_written - temporary_at_start) * BLCKSZ;
	int64		written = wal + temporary;
	bool		is_writing = written > written_at_last_check;

	written_at_last_check = written;
	if (level == SPACE_ENOUGH || running == FREES || !is_writing)
		return false;
	if (running == ALTERS || level == SPACE_EXHAUSTED)
		return written > SMALL_WRITE;
	return temporary > SMALL_SORT;
}

/* The timer's signal handler. It cannot raise an error, so it requests a cancellation. */
static void
check_running_statement(void)
{
	if (running == NO_STATEMENT)
		return;
	enable_timeout_after(timer, measure());
	if (is_refused(running) || writes_too_much())
	{
		cancelled = true;
		QueryCancelPending = true;
		InterruptPending = true;
	}
}

static void
report_full_volume(void)
{
	ereport(ERROR,
			(errcode(ERRCODE_DISK_FULL),
			 errmsg("the volume has too little free space for this statement"),
			 errhint("Enlarge the volume, or run SET default_transaction_read_only = off and then DROP or TRUNCATE "
					 "what is not needed.")));
}

/* Refuse a statement or start to watch it. Return the kind of its caller, for end_statement(). */
static StatementKind
begin_statement(StatementKind kind)
{
	StatementKind caller = running;
	int			interval = 0;

	if (reserved_mb == 0 || kind <= caller)
		return caller;
	if (caller == NO_STATEMENT)
	{
		is_standby = RecoveryInProgress();
		interval = measure();
	}
	if (is_refused(kind) && !XactReadOnly)	/* a read-only transaction gets PostgreSQL's usual error */
		report_full_volume();
	running = kind;
	if (caller == NO_STATEMENT)
	{
		if (timer == MAX_TIMEOUTS)
			timer = RegisterTimeout(USER_TIMEOUT, check_running_statement);
		wal_at_start = pgWalUsage.wal_bytes;
		temporary_at_start = pgBufferUsage.temp_blks_written;
		written_at_last_check = 0;
		enable_timeout_after(timer, interval);
	}
	return caller;
}

/*
 * Return whether the timer tried to cancel the statement. Only the outermost statement reports that, because
 * PL/pgSQL's WHEN OTHERS catches any error but a cancellation.
 */
static bool
end_statement(StatementKind caller)
{
	bool		is_outermost = caller == NO_STATEMENT && running != NO_STATEMENT;

	running = caller;
	if (!is_outermost)
		return false;
	disable_timeout(timer, false);
	if (!cancelled)
		return false;
	cancelled = false;
	QueryCancelPending = false; /* a late request must not interrupt the commit's wait for replicas */
	return true;
}

#define GUARDED(kind, call) \
	do { \
		StatementKind caller = begin_statement(kind); \
		MemoryContext memory = CurrentMemoryContext; \
		PG_TRY(); \
		{ \
			call; \
		} \
		PG_CATCH(); \
		{ \
			if (!end_statement(caller) || geterrcode() != ERRCODE_QUERY_CANCELED) \
				PG_RE_THROW(); \
			MemoryContextSwitchTo(memory); \
			FlushErrorState(); \
			report_full_volume(); \
		} \
		PG_END_TRY(); \
		end_statement(caller); \
	} while (0)

static StatementKind
query_kind(const QueryDesc *query)
{
	return query->operation != CMD_SELECT || query->plannedstmt->hasModifyingCTE ? WRITES : READS;
}

static StatementKind
utility_kind(Node *statement)
{
	switch (nodeTag(statement))
	{
		case T_TransactionStmt:
			return NO_STATEMENT;
		case T_DropStmt:
		case T_DropdbStmt:
		case T_DropOwnedStmt:
		case T_DropSubscriptionStmt:
		case T_TruncateStmt:
			return FREES;
		case T_ClusterStmt:
		case T_CreatedbStmt:
		case T_CreateTableAsStmt:
		case T_IndexStmt:
		case T_ReindexStmt:
			return WRITES;
		case T_RefreshMatViewStmt:
			return ((RefreshMatViewStmt *) statement)->skipData ? FREES : WRITES;
		case T_CopyStmt:
			return ((CopyStmt *) statement)->is_from ? WRITES : READS;
		case T_VacuumStmt:
			foreach_node(DefElem, option, ((VacuumStmt *) statement)->options)
			{
				if (strcmp(option->defname, "full") == 0 && defGetBoolean(option))
					return WRITES;
			}
			return READS;
		default:
			return GetCommandLogLevel(statement) == LOGSTMT_DDL ? ALTERS : READS;
	}
}

#if PG_VERSION_NUM >= 180000
static void
run_query(QueryDesc *query, ScanDirection direction, uint64 count)
{
	GUARDED(query_kind(query), next_run(query, direction, count));
}
#else
static void
run_query(QueryDesc *query, ScanDirection direction, uint64 count, bool once)
{
	GUARDED(query_kind(query), next_run(query, direction, count, once));
}
#endif

/* AFTER triggers run here, and so does a data-modifying WITH whose rows the query did not read. */
static void
finish_query(QueryDesc *query)
{
	GUARDED(query_kind(query) == WRITES ? WRITES : NO_STATEMENT, next_finish(query));
}

static void
run_utility(PlannedStmt *plan, const char *text, bool read_only_tree, ProcessUtilityContext context,
			ParamListInfo parameters, QueryEnvironment *environment, DestReceiver *receiver, QueryCompletion *completion)
{
	GUARDED(utility_kind(plan->utilityStmt),
			next_utility(plan, text, read_only_tree, context, parameters, environment, receiver, completion));
}

void
_PG_init(void)
{
	if (!process_shared_preload_libraries_in_progress || !IsPostmasterEnvironment)
		return;
	DefineCustomIntVariable("matriarch_space.reserved", "Free space that statements must leave on the volume.",
							"It includes the ballast. 0 turns the check off.", &reserved_mb, 0, 0, INT_MAX,
							PGC_SUSET, GUC_UNIT_MB, NULL, NULL, NULL);
	next_run = ExecutorRun_hook != NULL ? ExecutorRun_hook : standard_ExecutorRun;
	ExecutorRun_hook = run_query;
	next_finish = ExecutorFinish_hook != NULL ? ExecutorFinish_hook : standard_ExecutorFinish;
	ExecutorFinish_hook = finish_query;
	next_utility = ProcessUtility_hook != NULL ? ProcessUtility_hook : standard_ProcessUtility;
	ProcessUtility_hook = run_utility;
}
