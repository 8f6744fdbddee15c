/*
 * The connection gate: hold new client connections until the agent opens the server.
 *
 * A primary that was just promoted or started may have commits that no voter has, so clients must not read from it yet.
 * Rejected clients would reconnect in a tight loop, and their handshakes would load the node that is finishing a
 * failover. Clients therefore authenticate and then wait until the agent removes the gate file from the data directory.
 * After LONGEST milliseconds they are rejected with the same SQLSTATE as during startup.
 *
 * A gate file that is not empty rejects clients at once. kube-proxy may still route the write Service to a former
 * primary, and its clients must reconnect rather than wait and then read from a replica. The content "closed" means
 * that a Restore is replacing the data or that the cluster hibernates, so an immediate retry will not help.
 *
 * The cluster's own roles bypass the gate, and so does postgres on the Unix socket. Over the network postgres waits
 * like any client, because it could read commits that may be undone. During a Restore it is admitted, because the
 * Restore connects that way. A failed authentication is reported without waiting.
 */
#include "postgres.h"

#include <fcntl.h>
#include <unistd.h>

#include "fmgr.h"
#include "libpq/auth.h"
#include "libpq/libpq-be.h"
#include "miscadmin.h"
#include "storage/fd.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "storage/proc.h"
#include "utils/timestamp.h"
#include "utils/wait_event.h"

PG_MODULE_MAGIC;

#define DOOR "matriarch.closed"	/* the gate file, relative to the data directory (the working directory) */
#define LONGEST 5000			/* maximum wait, in ms */
#define LOOK 4					/* ms between checks of the gate file */

static ClientAuthentication_hook_type next_hook = NULL;

typedef enum
{
	OPEN,
	WAITS,
	REFUSES,
	CLOSED
} DoorState;

static DoorState
door_state(void)
{
	char		first;
	int			file,
				got;

	file = OpenTransientFile(DOOR, O_RDONLY | PG_BINARY);
	if (file < 0)
		return errno == ENOENT ? OPEN : WAITS;
	got = read(file, &first, 1);
	CloseTransientFile(file);
	if (got != 1)
		return WAITS;
	return first == 'c' ? CLOSED : REFUSES;
}

static bool
is_ours(const Port *port)
{
	if (strcmp(port->user_name, "matriarch_pooler") == 0)	/* acts for clients, so it waits too */
		return false;
	if (strcmp(port->user_name, "postgres") == 0)
		return port->laddr.addr.ss_family == AF_UNIX;
	return strncmp(port->user_name, "matriarch_", strlen("matriarch_")) == 0;
}

/* A waiting client uses one of max_connections. The agent needs more connections than are reserved for it. */
static bool
has_room(void)
{
	int			found;

	return HaveNFreeProcs(Max(MaxConnections / 4, 4), &found);
}

static void
wait_at_door(Port *port, int status)
{
	TimestampTz end;
	DoorState	door;

	if (next_hook != NULL)
		next_hook(port, status);
	if (status != STATUS_OK || is_ours(port))
		return;
	end = TimestampTzPlusMilliseconds(GetCurrentTimestamp(), LONGEST);
	while ((door = door_state()) != OPEN)
	{
		int			events;

		if (door == CLOSED && strcmp(port->user_name, "postgres") == 0)
			return;
		if (door == CLOSED)
			ereport(FATAL,
					(errcode(ERRCODE_CANNOT_CONNECT_NOW),
					 errmsg("the operator has closed this cluster to clients, as requested"),
					 errhint("Run matriarch status to see which operation is in progress.")));
		if (door == REFUSES)
			ereport(FATAL,
					(errcode(ERRCODE_CANNOT_CONNECT_NOW),
					 errmsg("this instance is a replica that takes no clients yet"),
					 errhint("Reconnect through the write Service to reach the primary.")));
		if (GetCurrentTimestamp() >= end || !has_room())
			ereport(FATAL,
					(errcode(ERRCODE_CANNOT_CONNECT_NOW),
					 errmsg("the database is not open for clients yet")));
		events = WaitLatchOrSocket(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH | WL_SOCKET_CLOSED,
								   port->sock, LOOK, PG_WAIT_EXTENSION);
		if (events & WL_SOCKET_CLOSED)
			proc_exit(0);
		ResetLatch(MyLatch);
		CHECK_FOR_INTERRUPTS();
	}
}

void
_PG_init(void)
{
	if (!process_shared_preload_libraries_in_progress)
		return;
	next_hook = ClientAuthentication_hook;
	ClientAuthentication_hook = wait_at_door;
}
