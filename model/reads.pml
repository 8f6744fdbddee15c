/* Strict reads: a deposed primary serves no read after a newer one has acknowledged a commit (L3).
 *
 * Time is discrete, in units of 0.8 s: T_fence is 2, L is 3 (2.4 s for the code's 2.0), and the time to suspend
 * PostgreSQL (0.2 s) is rounded up to 1. Instants are kept as ages, so time is unbounded. A is the primary, B and C are
 * its voters (k = 1), and B is elected. Messages can be late by any time, or lost. Clock drift is not modelled.
 *
 * Past its deadline, A is suspended. It resumes with a new deadline, or is killed at any time; release 0.4 kills at
 * once. A voter promises at any time after its grant has expired. This covers every `failover.silenceTimeout`, a
 * different one on each member, a change at any moment, and a mix of releases.
 */
#ifndef T_FENCE
#define T_FENCE 2	/* decide/ha/election.py: 1.6 s */
#endif
#ifndef KILL
#define KILL 1
#endif
#ifndef LEASE
#define LEASE 3
#endif
#define SUSPECT 1	/* earlier than the code's 1.0 s */
#define CAP (T_FENCE + KILL)	/* higher ages are equivalent */

bit alive = 1;		/* A has not been killed */
bit serving = 1;	/* A's PostgreSQL is not suspended */
byte renewed = 0;	/* age of A's last successful renewal, from when it was sent */
byte ackd[2];		/* age of the newest beat that this voter granted, from when it was sent */
byte what[2];		/* on its way: 1 a beat, 2 its answer */
byte sent[2];		/* its age */
byte given[2];		/* age of the voter's newest grant */
bit promised[2];
byte seen = 0;		/* since B saw the renew time move */
byte put = 0;		/* in flight: 1 a renewal, 2 its response */
byte putage = 0;
bit fresh = 0;		/* the Lease was renewed, and B has not seen it yet */
bit swapped = 0;
byte wait = 0;		/* until the connection gate may open */
bit acks = 0;		/* B acknowledged a commit */

#define MIN2(a, b) ((a) < (b) -> (a) : (b))
#define SUPPORT MIN2(renewed, MIN2(ackd[0], ackd[1]))
#define REST(a) ((a) < LEASE -> LEASE - (a) : 0)
#define OLDER(a) a = ((a) < CAP -> (a) + 1 : CAP)

inline beat(i) { d_step { alive && what[i] == 0 && !promised[i] -> what[i] = 1; sent[i] = 0 } }
inline lose(i) { d_step { alive && what[i] -> what[i] = 0; sent[i] = 0 } }
inline answer(i) {	/* a voter that promised nothing above grants T_fence from now on */
	d_step { alive && what[i] == 1 && !promised[i] -> what[i] = 2; given[i] = 0 }
}
inline answered(i) {
#ifdef M_DEADLINE_FROM_ANSWER
	d_step { alive && what[i] == 2 -> ackd[i] = 0; what[i] = 0; sent[i] = 0 }
#else
	d_step { alive && what[i] == 2 -> ackd[i] = MIN2(sent[i], ackd[i]); what[i] = 0; sent[i] = 0 }
#endif
}
inline promise(i) {
	d_step { alive && !promised[i] && !swapped && given[i] >= T_FENCE && given[i] >= SUSPECT ->
		promised[i] = 1; printf("%c: promises, its last grant %d units ago\n", 66 + i, given[i]) }
}

active proctype Holder() {
	do
	:: beat(0) :: beat(1) :: answered(0) :: answered(1)
	:: d_step { alive && !put -> put = 1; putage = 0 }
	:: d_step { alive && put == 1 && !swapped -> put = 2; fresh = 1 }
	:: d_step { alive && put == 2 -> renewed = MIN2(putage, renewed); put = 0; putage = 0; printf("A: renewed\n") }
	:: d_step { alive && put -> put = 0; putage = 0 }				/* the request or the response is lost */
	od
}
active proctype Voters() {
	do
	:: lose(0) :: lose(1) :: answer(0) :: answer(1)
	:: promise(0) :: promise(1)
	:: d_step { alive && fresh -> seen = 0; fresh = 0 }				/* the watch */
	:: d_step { alive && promised[0] && promised[1] && !swapped ->			/* its base was read after every renewal */
		if :: fresh -> seen = 0; fresh = 0 :: else fi;
		swapped = 1;
#ifdef M_GATE_AT_ONCE
		wait = 0;
#elif defined(M_GATE_WITHOUT_GRANTS)
		wait = REST(seen);
#elif defined(M_GATE_WITHOUT_RENEWAL)
		wait = REST(MIN2(given[0], given[1]));
#else
		wait = REST(MIN2(seen, MIN2(given[0], given[1])));
#endif
		printf("B: swaps, the connection gate waits %d units\n", wait) }
	:: d_step { alive && swapped && wait == 0 && !acks -> acks = 1; printf("B: opens its connection gate and acknowledges\n") }
	od
}
active proctype Clock() {	/* the supervisor acts within KILL of the deadline */
	do
	:: d_step { alive && (!serving || SUPPORT + 1 < T_FENCE + KILL) ->
		OLDER(renewed); OLDER(ackd[0]); OLDER(ackd[1]); OLDER(given[0]); OLDER(given[1]); OLDER(seen);
		if :: what[0] -> OLDER(sent[0]) :: else fi;
		if :: what[1] -> OLDER(sent[1]) :: else fi;
		if :: put -> OLDER(putage) :: else fi;
		if :: wait > 0 -> wait-- :: else fi;
		printf("-- tick\n") }
	:: d_step { alive && SUPPORT >= T_FENCE -> alive = 0; printf("A: ended at its deadline\n") }
	:: d_step { alive && serving && SUPPORT >= T_FENCE -> serving = 0; printf("A: suspended\n") }
#ifdef M_RESUME_ON_ANY_ANSWER
	:: d_step { alive && !serving && what[0] == 2 -> serving = 1; printf("A: resumes\n") }
#else
	:: d_step { alive && !serving && SUPPORT < T_FENCE -> serving = 1; printf("A: resumes\n") }
#endif
	:: d_step { alive && serving && acks -> printf("a client of A reads what B's commit has replaced\n"); assert(false) }
	od
}
