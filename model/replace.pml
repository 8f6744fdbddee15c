/* A Restore in place: a hold in the Lease stops the cluster, and a Job restores next to the old data. One instance
 * swaps the two directories and begins a new epoch (decide/ha/role.py, decide/ha/lease_changes.py).
 *
 * A leads epoch 1 with the voters B and C. One agent may be an older version that ignores the hold: it keeps running,
 * can be elected, and accepts clients. protocol.pml covers WAL and promises. Here an election is one step, its winner
 * has all acknowledged commits, and only the Lease holder can acknowledge.
 */
#ifndef EPOCHS
#define EPOCHS 5
#endif
#define N 3

byte epoch = 1;		/* the Lease */
byte holder = 0;
bit voters = 1;		/* 0: mode alone */
bit system = 0;		/* 0: the old data */
byte hold = 0;		/* 1: all instances stop; 2: the restored data is authoritative */
byte at = 0;		/* the epoch of the hold, and the instance whose volume the data is brought to */
byte where = 0;

#define STOPPED 0
#define STANDBY 1
#define PRIMARY 2
byte runs[N];
bit data[N];		/* its system; B and C are re-cloned later, as new incarnations */
bit newest[N];		/* it has the latest version of the Lease; otherwise its swap fails */
bit held[N];		/* it knows of a hold */
bit older[N];
bit beside = 0;		/* the restored data lies beside that of `where` */

byte whole = 7;		/* members known to have all commits acknowledged on the old data, by bit */
bit newer = 0;		/* a commit on the restored data was acknowledged */

#ifdef M_HOLD_AT_ANY_EPOCH
#define HELD (hold > 0)
#else
#define HELD (hold > 0 && at == epoch)
#endif
#define FREE(i) (older[i] || !held[i])

inline written() { newest[0] = 0; newest[1] = 0; newest[2] = 0 }
inline leads(i) {
	epoch++; holder = i; written(); newest[i] = 1; held[i] = HELD; runs[i] = PRIMARY; whole = whole | (1 << i);
	if :: newer && data[i] == 0 -> printf("LOST: %c leads epoch %d on data from before the Restore\n", 65 + i, epoch); assert(false) :: else fi
}
#define ELECTED_WITH(j) (j != i && j != holder && runs[j] == STANDBY && FREE(j) && data[j] == data[i])

proctype Member(byte i) {
	do
	:: d_step { !newest[i] -> newest[i] = 1; held[i] = HELD; printf("%c: sees epoch %d, hold %d\n", 65 + i, epoch, hold) }
	:: d_step { runs[i] != STOPPED && !FREE(i) -> runs[i] = STOPPED; printf("%c: stops for the Restore\n", 65 + i) }
	:: d_step { runs[i] == PRIMARY && newest[i] && holder != i -> runs[i] = STOPPED; printf("%c: deposed\n", 65 + i) }
	:: d_step { runs[i] == STOPPED && newest[i] && holder != i && FREE(i) && data[i] == system -> runs[i] = STANDBY }
	:: d_step { runs[i] == STOPPED && newest[i] && holder == i && FREE(i) && data[i] == system && epoch < EPOCHS ->
		printf("%c: reclaims\n", 65 + i); leads(i) }
	:: d_step { runs[i] == STANDBY && newest[i] && holder != i && FREE(i) && voters && epoch < EPOCHS &&
			(ELECTED_WITH(0) || ELECTED_WITH(1) || ELECTED_WITH(2)) ->
		printf("%c: is elected\n", 65 + i); leads(i) }
	:: d_step { runs[i] == PRIMARY && holder == i && (older[i] || hold != 1) && (data[i] -> !newer : whole != 1 << i) ->
		/* agents that know of a running Restore reject clients */
		if :: data[i] -> newer = 1 :: else -> whole = 1 << i fi; printf("%c: acknowledges a commit\n", 65 + i) }
	:: d_step { runs[i] == STOPPED && newest[i] && !older[i] && hold == 2 && HELD && where == i && beside && epoch < EPOCHS ->
		printf("%c: exchanges the data\n", 65 + i);
		if :: ((whole >> i) & 1) == 0 -> printf("LOST: the data that is kept lacks an acknowledged commit\n"); assert(false) :: else fi;
		data[i] = 1; beside = 0; system = 1; hold = 0;
#ifndef M_OLD_VOTERS
		voters = 0;
#endif
		leads(i) }
	od
}

active proctype Restore() {
	do
	:: d_step { hold == 0 && system == 0 -> hold = 1; at = epoch; where = holder; written(); printf("Restore: holds the cluster up at epoch %d\n", epoch) }
	:: d_step { hold > 0 && !HELD -> hold = 0; beside = 0; written(); printf("Restore: the hold is void\n") }
	:: d_step { hold == 1 && HELD && !beside && runs[where] == STOPPED -> beside = 1; printf("Restore: the data is beside that of %c\n", 65 + where) }
	:: d_step { hold == 1 && HELD && beside -> hold = 2; written(); printf("Restore: its data counts from here on\n") }
	:: d_step { hold == 1 && HELD -> hold = 0; beside = 0; written(); printf("Restore: gives up\n") }
	od
}

init {
	d_step { runs[0] = PRIMARY; runs[1] = STANDBY; runs[2] = STANDBY; newest[0] = 1; newest[1] = 1; newest[2] = 1 }
	if :: older[0] = 1 :: older[1] = 1 :: older[2] = 1 :: skip fi;
	atomic { run Member(0); run Member(1); run Member(2) }
}
