/*
 * Write the server log as one JSON object per line, and count clients' errors and failed connections.
 *
 * PostgreSQL's own jsonlog needs the logging collector, which writes files and stalls every backend when it falls
 * behind. This hook replaces the text that a process would write to stderr with one write of JSON, so it waits no
 * longer than PostgreSQL would. A log_line_prefix that is not empty selects the usual text format.
 *
 * The counters are in a mapped file beside the Unix socket, because the monitor must be able to read them when the
 * server accepts no connection. operator/matriarch/monitor/error_counters.py reads the same layout.
 *
 * The postmaster exits with status 1 whichever way a child crashed. So the signal that ended the child is written to a
 * second file there, for operator/matriarch/agent/postgres/crash.py.
 */
#include "postgres.h"

#include <fcntl.h>
#include <sys/mman.h>
#include <sys/time.h>
#include <unistd.h>

#include "fmgr.h"
#include "lib/stringinfo.h"
#include "libpq/libpq-be.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "postmaster/postmaster.h"
#include "tcop/tcopprot.h"
#include "utils/backend_status.h"
#include "utils/guc.h"

PG_MODULE_MAGIC;

#define COUNTERS_FILE "matriarch_log.counters"
#define SIGNAL_FILE "matriarch_log.signal"
#define SIGNAL_MESSAGE "%s (PID %d) was terminated by signal %d: %s"	/* from LogChildExit() */

typedef enum
{
	AUTHENTICATION,
	TOO_MANY_CONNECTIONS,
	NOT_READY,
	UNKNOWN_DATABASE,
	OTHER,
	FAILURE_REASONS
} FailureReason;

typedef struct
{
	uint64		connection_failures[FAILURE_REASONS];
	uint64		errors[1 << 12];	/* by SQLSTATE class: two characters of six bits each */
} Counters;

static emit_log_hook_type next_hook = NULL;
static Counters *counters = NULL;
static char *signal_path = NULL;

/* Matriarch's own sessions are not counted: the agent, for example, polls a server that is starting. */
static bool
is_client(const Port *port)
{
	if (port == NULL)
		return false;
	if (port->user_name == NULL || strcmp(port->user_name, "matriarch_pooler") == 0)
		return true;
	if (strcmp(port->user_name, "postgres") == 0)
		return port->laddr.addr.ss_family != AF_UNIX;
	return strncmp(port->user_name, "matriarch_", strlen("matriarch_")) != 0;
}

static FailureReason
failure_reason(int code)
{
	if (ERRCODE_TO_CATEGORY(code) == ERRCODE_INVALID_AUTHORIZATION_SPECIFICATION)
		return AUTHENTICATION;
	if (code == ERRCODE_TOO_MANY_CONNECTIONS)
		return TOO_MANY_CONNECTIONS;
	if (code == ERRCODE_CANNOT_CONNECT_NOW)
		return NOT_READY;
	return code == ERRCODE_UNDEFINED_DATABASE ? UNKNOWN_DATABASE : OTHER;
}

static void
count(const ErrorData *edata)
{
	uint64	   *counter;

	if (counters == NULL || edata->elevel < ERROR || !is_client(MyProcPort))
		return;
	if (IsNormalProcessingMode())
		counter = &counters->errors[ERRCODE_TO_CATEGORY(edata->sqlerrcode)];
	else
		counter = &counters->connection_failures[failure_reason(edata->sqlerrcode)];
	__atomic_fetch_add(counter, 1, __ATOMIC_RELAXED);
}

/* Append a member, unless its value is empty. Bytes that are not UTF-8 are taken as Latin-1, to keep the JSON valid. */
static void
append_text(StringInfo line, const char *key, const char *value)
{
	const char *end;

	if (value == NULL || value[0] == '\0')
		return;
	appendStringInfo(line, ", \"%s\": \"", key);
	for (end = value + strlen(value); value < end;)
	{
		unsigned char byte = (unsigned char) *value;
		int			length = byte < 0x80 ? 1 : pg_encoding_verifymbchar(PG_UTF8, value, end - value);

		if (byte == '"' || byte == '\\')
			appendStringInfo(line, "\\%c", byte);
		else if (byte == '\n')
			appendStringInfoString(line, "\\n");
		else if (byte < ' ' || length < 0)
			appendStringInfo(line, "\\u%04x", byte);
		else if (length == 1)
			appendStringInfoCharMacro(line, byte);
		else
			appendBinaryStringInfo(line, value, length);
		value += Max(length, 1);
	}
	appendStringInfoChar(line, '"');
}

/* The levels are those of Matriarch's other processes. PostgreSQL's own word is in the member "severity". */
static const char *
level_name(int elevel)
{
	if (elevel >= PANIC)
		return "critical";
	if (elevel >= ERROR)
		return "error";
	if (elevel >= WARNING)
		return "warning";
	return elevel >= LOG ? "info" : "debug";
}

static void
append_time(StringInfo line)
{
	struct timeval now;
	pg_time_t	seconds;
	char		text[32];

	gettimeofday(&now, NULL);
	seconds = now.tv_sec;
	pg_strftime(text, sizeof(text), "%Y-%m-%dT%H:%M:%S", pg_gmtime(&seconds));
	appendStringInfo(line, "\"time\": \"%s.%03d+00:00\"", text, (int) (now.tv_usec / 1000));
}

/* Write what the text format would show under the same settings, and the session. */
static void
write_json(ErrorData *edata)
{
	StringInfoData line;
	int64		query_id = (int64) pgstat_get_my_query_id();
	ssize_t		written pg_attribute_unused();

	initStringInfo(&line);
	appendStringInfoChar(&line, '{');
	append_time(&line);
	append_text(&line, "level", level_name(edata->elevel));
	append_text(&line, "logger", "postgres");
	append_text(&line, "message", edata->message != NULL && edata->message[0] != '\0' ? edata->message : " ");
	append_text(&line, "severity", error_severity(edata->elevel));
	appendStringInfo(&line, ", \"pid\": %d", MyProcPid);
	append_text(&line, "process", get_backend_type_for_log());
	if (edata->sqlerrcode != ERRCODE_SUCCESSFUL_COMPLETION)
		append_text(&line, "sqlstate", unpack_sql_state(edata->sqlerrcode));
	if (MyProcPort != NULL)
	{
		append_text(&line, "user", MyProcPort->user_name);
		append_text(&line, "database", MyProcPort->database_name);
		append_text(&line, "client", MyProcPort->remote_host);
		append_text(&line, "application", application_name);
	}
	if (query_id != 0)
		appendStringInfo(&line, ", \"queryId\": \"" INT64_FORMAT "\"", query_id);
	if (Log_error_verbosity >= PGERROR_DEFAULT)
	{
		append_text(&line, "detail", edata->detail_log != NULL ? edata->detail_log : edata->detail);
		append_text(&line, "hint", edata->hint);
		append_text(&line, "internalQuery", edata->internalquery);
		append_text(&line, "context", edata->hide_ctx ? NULL : edata->context);
	}
	if (Log_error_verbosity >= PGERROR_VERBOSE)
		append_text(&line, "function", edata->funcname);
	if (check_log_of_query(edata))
		append_text(&line, "statement", debug_query_string);
	appendStringInfoString(&line, "}\n");
	written = write(STDERR_FILENO, line.data, line.len);	/* a failure cannot be reported anywhere */
	pfree(line.data);
}

/* Only the first signal is kept: the postmaster itself kills the other children if they are slow to exit. */
static void
record_signal(const ErrorData *edata)
{
	const char *number;
	int			file;

	if (IsUnderPostmaster || signal_path == NULL || edata->elevel != LOG)
		return;
	if (edata->message_id == NULL || strcmp(edata->message_id, SIGNAL_MESSAGE) != 0)
		return;
	/* The message may be translated. The signal is its first number after the PID. */
	number = strrchr(edata->message, ')');
	if (number == NULL || (number = strpbrk(number, "123456789")) == NULL)
		return;
	file = open(signal_path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
	if (file < 0)
		return;
	dprintf(file, "%d", atoi(number));
	close(file);
}

static void
emit(ErrorData *edata)
{
	if (next_hook != NULL)
		next_hook(edata);		/* first, because it may change or drop the message */
	count(edata);
	record_signal(edata);
	if (!edata->output_to_server || in_error_recursion_trouble())
		return;
	if (Log_line_prefix != NULL && Log_line_prefix[0] != '\0')
		return;
	write_json(edata);
	edata->output_to_server = false;
}

static char *
beside_socket(const char *name)
{
	return psprintf("%.*s/%s", (int) strcspn(Unix_socket_directories, ","), Unix_socket_directories, name);
}

/* The file's blocks are allocated first, because writing to a hole on a full file system would end the server. */
static Counters *
map_counters(void)
{
	char	   *path = beside_socket(COUNTERS_FILE);
	void	   *mapped = MAP_FAILED;
	int			file;

	file = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
	if (file >= 0 && (errno = posix_fallocate(file, 0, sizeof(Counters))) == 0)
		mapped = mmap(NULL, sizeof(Counters), PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
	if (mapped == MAP_FAILED)
		ereport(LOG, (errmsg("errors are not counted, because \"%s\" could not be mapped: %m", path)));
	if (file >= 0)
		close(file);
	return mapped == MAP_FAILED ? NULL : mapped;
}

void
_PG_init(void)
{
	/* pg_rewind runs the server in single-user mode, and its output is quoted in the agent's messages. */
	if (!process_shared_preload_libraries_in_progress || !IsPostmasterEnvironment)
		return;
	next_hook = emit_log_hook;
	emit_log_hook = emit;
	if (Unix_socket_directories == NULL || Unix_socket_directories[0] != '/')
		return;
	counters = map_counters();
	signal_path = beside_socket(SIGNAL_FILE);
	unlink(signal_path);
}
