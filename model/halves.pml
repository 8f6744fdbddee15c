/* Half records: a primary died in the middle of a record, and voters have only its first part (decide/ha/fork.py).
 *
 * The record crossed a segment boundary. The new primary's timeline starts where the record started, in the first
 * segment. Such a voter, however, requests the continuation page, and thus the new timeline from the next segment on.
 * The primary sends it after reaching that segment. The voter reports it as flushed, although its WAL now has a gap.
 * Later it detects the gap, restarts and requests the right position. Other voters stream from the segment's start.
 *
 * The primary has just been promoted. It may fail in any state, and an election then uses the voters' positions.
 */
#define V 3		/* voters */
#define K 2
#define RECORDS 5	/* of the new timeline; the connection gate waits for the first */

byte wal = 1;		/* records that the primary has written */
byte next = 0;		/* the first record in the next segment, or 0 if not reached yet */
bit open = 0;
byte commits = 0;	/* records that are clients' commits, by bit; those that were acknowledged */
byte acked = 0;
byte cuts = 1;		/* connections that may be lost */
bit half[V];		/* has the first part of a record */
byte have[V];		/* records, by bit */
byte reported[V];		/* the number of records that it reports as flushed */
bit on[V];		/* streams */
bit sure[V];		/* the primary has confirmed that this voter has the new timeline from its start */

/* Records from the first on without a gap: what a voter can replay. */
#define HAS(i, w) ((have[i] >> (w)) & 1)
#define WHOLE(i) (!HAS(i,0) -> 0 : (!HAS(i,1) -> 1 : (!HAS(i,2) -> 2 : (!HAS(i,3) -> 3 : (!HAS(i,4) -> 4 : 5)))))
#define SUM(C, a) (C(0, a) + C(1, a) + C(2, a))

/* The voters that count for opening the connection gate. Beyond the fork's segment, only replayed WAL counts. */
#ifdef M_GATE_COUNTS_GAPS
#define VOUCHES(i) (reported[i] > 0)
#else
#define VOUCHES(i) (reported[i] > 0 && (next == 0 || reported[i] <= next || WHOLE(i) > 0))
#endif
/* The voters that count for commits. PostgreSQL only compares positions, so a voter with a gap must not be named. */
#ifdef M_COMMITS_COUNT_GAPS
#define NAMED(i) 1
#else
#define NAMED(i) sure[i]
#endif
/* The position that a voter reports in an election. */
#ifdef M_VOTES_COUNT_GAPS
#define VOTE(i) reported[i]
#else
#define VOTE(i) WHOLE(i)
#endif

/* Client writes advance the primary to the next segment. While the gate is closed, the agent does so after a second. */
#ifdef M_STAYS_IN_SEGMENT
#define GOES_ON open
#else
#define GOES_ON 1
#endif

#define SURE(i, a) sure[i]
#define LETS_GO(i, w) (NAMED(i) && on[i] && reported[i] > (w))
#define NOT_AHEAD(j, i) (VOTE(j) <= VOTE(i))
#define MAY_WIN(i) (SUM(NOT_AHEAD, i) >= V - K + 1)
#define LACKS(i) ((acked >> WHOLE(i)) != 0)

#define WAITS(w) (((commits & ~acked) >> (w)) & 1)
#define ACK(w) \
	:: d_step { WAITS(w) && SUM(LETS_GO, w) >= K -> acked = acked | (1 << w); printf("primary: commit %d acknowledged\n", w) }

active proctype Heir() {
	do
	:: d_step { wal < RECORDS - (next == 0) ->	/* one is left for the next segment */
		if :: open -> commits = commits | (1 << wal); printf("primary: writes record %d, a commit\n", wal)
		:: else -> printf("primary: writes record %d\n", wal)
		fi;
		wal++ }
	:: d_step { next == 0 && GOES_ON -> next = wal; wal++; printf("primary: next segment, with record %d\n", next) }
	:: d_step { !open && SUM(SURE, 0) >= K -> open = 1; printf("primary: opens its connection gate\n") }
	ACK(1) ACK(2) ACK(3) ACK(4)
	od
}

proctype Voter(byte i) {
	if
	:: d_step { half[i] = 1; printf("%c: has the first part of a record\n", 65 + i) }
	:: skip
	fi;
	do
	:: d_step { !on[i] && (!half[i] || next) -> on[i] = 1; printf("%c: streams\n", 65 + i) }
	:: d_step { on[i] && cuts > 0 -> cuts--; on[i] = 0; printf("%c: is cut off\n", 65 + i) }
	:: d_step { on[i] && half[i] && reported[i] == 0 ->
		have[i] = 1 << next; reported[i] = next + 1; printf("%c: flushes record %d, with a gap before it\n", 65 + i, next) }
	:: d_step { on[i] && (!half[i] || reported[i]) && reported[i] < wal ->
		have[i] = have[i] | (1 << reported[i]); printf("%c: flushes record %d\n", 65 + i, reported[i]); reported[i]++ }
	:: d_step { half[i] && reported[i] ->
		half[i] = 0; have[i] = 0; reported[i] = 0; on[i] = 0; printf("%c: finds out, and restarts\n", 65 + i) }
	:: d_step { on[i] && !sure[i] && VOUCHES(i) -> sure[i] = 1; printf("primary: %c counts\n", 65 + i) }
	:: d_step { MAY_WIN(i) && LACKS(i) -> printf("LOST: %c may be elected without an acknowledged commit\n", 65 + i); assert(false) }
	od
}

active proctype End() {
	timeout -> d_step {
		if :: !open || acked != commits -> printf("nothing more happens, and clients wait\n"); assert(false) :: else fi }
}

init { atomic { run Voter(0); run Voter(1); run Voter(2) } }
