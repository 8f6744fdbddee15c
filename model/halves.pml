/* Half records: a primary died in the middle of a record, and voters have only its first part (decide/ha/fork.py).
 *
 * The record ran over the end of a segment. The heir's timeline begins where the record began, in that same segment; but
 * such a voter asks for the page that goes on, so for the new timeline from the next segment on. The heir sends that once
 * it is there itself. The voter flushes it and says so, and has a gap: it lacks what lies between. Some time later it
 * finds out, restarts, and asks for the right thing. Whoever has no such part asks from the segment's beginning.
 *
 * The heir has just been promoted. It may be lost in any state: then somebody is elected by what the voters say.
 */
#define V 3		/* voters */
#define K 2
#define RECORDS 5	/* of the new timeline; the first is the one that the door waits for */

byte wal = 1;		/* records that the heir has written */
byte next = 0;		/* the first one in the next segment; 0: the heir is not there yet */
bit open = 0;
byte commits = 0;	/* records that are clients' commits, by bit; those that were acknowledged */
byte acked = 0;
byte cuts = 1;		/* connections that may be lost */
bit half[V];		/* has the first part of a record */
byte have[V];		/* records, by bit */
byte said[V];		/* how many it has flushed, as it says */
bit on[V];		/* streams */
bit sure[V];		/* the heir knows that it has the new timeline from its beginning on */

/* Records from the first on without a gap: what a voter can replay. */
#define HAS(i, w) ((have[i] >> (w)) & 1)
#define WHOLE(i) (!HAS(i,0) -> 0 : (!HAS(i,1) -> 1 : (!HAS(i,2) -> 2 : (!HAS(i,3) -> 3 : (!HAS(i,4) -> 4 : 5)))))
#define SUM(C, a) (C(0, a) + C(1, a) + C(2, a))

/* Whose word opens the door. Of what was sent beyond the fork's segment only what was replayed counts. */
#ifdef M_DOOR_COUNTS_GAPS
#define VOUCHES(i) (said[i] > 0)
#else
#define VOUCHES(i) (said[i] > 0 && (next == 0 || said[i] <= next || WHOLE(i) > 0))
#endif
/* Whose word lets a commit go. PostgreSQL compares positions and knows of no gaps, so such a voter must not be named. */
#ifdef M_COMMITS_COUNT_GAPS
#define NAMED(i) 1
#else
#define NAMED(i) sure[i]
#endif
/* What a voter says in an election. */
#ifdef M_VOTES_COUNT_GAPS
#define VOTE(i) said[i]
#else
#define VOTE(i) WHOLE(i)
#endif

/* The heir gets to the next segment by what clients write, and at a closed door the agent sees to it after a second. */
#ifdef M_STAYS_IN_SEGMENT
#define GOES_ON open
#else
#define GOES_ON 1
#endif

#define SURE(i, a) sure[i]
#define LETS_GO(i, w) (NAMED(i) && on[i] && said[i] > (w))
#define NOT_AHEAD(j, i) (VOTE(j) <= VOTE(i))
#define MAY_WIN(i) (SUM(NOT_AHEAD, i) >= V - K + 1)
#define LACKS(i) ((acked >> WHOLE(i)) != 0)

#define WAITS(w) (((commits & ~acked) >> (w)) & 1)
#define ACK(w) \
	:: d_step { WAITS(w) && SUM(LETS_GO, w) >= K -> acked = acked | (1 << w); printf("heir: commit %d acknowledged\n", w) }

active proctype Heir() {
	do
	:: d_step { wal < RECORDS - (next == 0) ->	/* one is left for the next segment */
		if :: open -> commits = commits | (1 << wal); printf("heir: writes record %d, a commit\n", wal)
		:: else -> printf("heir: writes record %d\n", wal)
		fi;
		wal++ }
	:: d_step { next == 0 && GOES_ON -> next = wal; wal++; printf("heir: next segment, with record %d\n", next) }
	:: d_step { !open && SUM(SURE, 0) >= K -> open = 1; printf("heir: opens its door\n") }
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
	:: d_step { on[i] && half[i] && said[i] == 0 ->
		have[i] = 1 << next; said[i] = next + 1; printf("%c: flushes record %d, with a gap before it\n", 65 + i, next) }
	:: d_step { on[i] && (!half[i] || said[i]) && said[i] < wal ->
		have[i] = have[i] | (1 << said[i]); printf("%c: flushes record %d\n", 65 + i, said[i]); said[i]++ }
	:: d_step { half[i] && said[i] ->
		half[i] = 0; have[i] = 0; said[i] = 0; on[i] = 0; printf("%c: finds out, and restarts\n", 65 + i) }
	:: d_step { on[i] && !sure[i] && VOUCHES(i) -> sure[i] = 1; printf("heir: %c counts\n", 65 + i) }
	:: d_step { MAY_WIN(i) && LACKS(i) -> printf("LOST: %c may be elected without an acknowledged commit\n", 65 + i); assert(false) }
	od
}

active proctype End() {
	timeout -> d_step {
		if :: !open || acked != commits -> printf("nothing more happens, and clients wait\n"); assert(false) :: else fi }
}

init { atomic { run Voter(0); run Voter(1); run Voter(2) } }
