/* One slot of package paxos, for Spin. TestSpin runs it.

   N acceptors; any COPIES of them may write, and any N - COPIES + 1 may elect. Proposer p has the
   ballot p, and wants the value p. The model keeps no messages. A request can be taken in at any time
   after it was sent, and again and again. An answer is a mark that its proposer may look at later.

   Faults, each selected by -D:
     MAJORITY   a majority elects              REUSE      the first ballot is used twice
     FORGET     a dropped slot looks empty     UNSYNCED   a crash undoes an acknowledged vote
     WIPE       an empty disk votes            DEPOSED    a leader answers a read by itself */

#ifdef MAJORITY
#define ELECT (N / 2 + 1)
#else
#define ELECT (N - COPIES + 1)
#endif

#ifdef REUSE
#define BALLOT(p) (p == 2 -> 1 : p)
#else
#define BALLOT(p) (p)
#endif

#define DROPPED 100
#define OF(p, a) ((p - 1) * N + a)

/* Acceptors. */
byte promised[N];
byte voted[N]; /* the proposer of the vote; 0: none; or DROPPED */

/* Answers. */
byte promise[P * N]; /* 0: none; otherwise 1 + voted */
bit accepted[P * N];
bit confirmed[N]; /* for the read */

/* Proposers. */
bit idle[P + 1];   /* it is elected, and has found the slot free */
byte value[P + 1]; /* its proposal; 0: none yet */

byte chosen; /* the value that was chosen first */
byte reader; /* the idle proposer that has begun a read after a value was chosen */

hidden byte i, count, best;

inline prepare(p, a) {
	d_step {
		p <= P && a < N && promised[a] <= BALLOT(p) && !idle[p] && !value[p] ->
		promised[a] = BALLOT(p);
		promise[OF(p, a)] = 1 + voted[a]
	}
}

/* A proposer that hears of a dropped slot proposes nothing for it. */
inline repair(p) {
	d_step {
		p <= P && !idle[p] && !value[p] ->
		count = 0; best = 0;
		for (i : 0 .. N - 1) {
			if
			:: promise[OF(p, i)] -> count++; best = (promise[OF(p, i)] - 1 > best -> promise[OF(p, i)] - 1 : best)
			:: else
			fi
		}
		if
		:: count >= ELECT && best != DROPPED ->
			idle[p] = !best; value[p] = value[best];
			for (i : 0 .. N - 1) { promise[OF(p, i)] = 0 }
		:: else
		fi
	}
}

/* An acceptor that has dropped the slot acknowledges a vote without storing it. */
inline accept(p, a) {
	d_step {
		p <= P && a < N && value[p] && promised[a] <= BALLOT(p) ->
		promised[a] = BALLOT(p);
		voted[a] = (voted[a] == DROPPED -> DROPPED : p);
		accepted[OF(p, a)] = 1;
		count = 0;
		for (i : 0 .. N - 1) { count = count + accepted[OF(p, i)] }
		if
		:: count >= COPIES -> assert(!chosen || chosen == value[p]); chosen = value[p]
		:: else
		fi
	}
}

inline propose(p) { d_step { p <= P && idle[p] && reader != p -> idle[p] = 0; value[p] = p } }

/* An idle proposer would answer that the slot is free. No set that may write must confirm it. */
inline read(p) {
	d_step {
		p <= P && idle[p] && chosen && !reader -> reader = p;
#ifdef DEPOSED
		assert(false)
#endif
	}
}

inline confirm(a) {
	d_step {
		a < N && reader && promised[a] <= BALLOT(reader) -> confirmed[a] = 1; count = 0;
		for (i : 0 .. N - 1) { count = count + confirmed[i] }
		assert(count < COPIES)
	}
}

#ifdef FORGET
#define DROP(a) d_step { a < N && chosen -> voted[a] = 0 }
#else
#define DROP(a) d_step { a < N && chosen -> voted[a] = DROPPED }
#endif

#define PROPOSER(p) :: repair(p) :: propose(p) :: read(p)
#define ACCEPTOR(a) :: prepare(1, a) :: prepare(2, a) :: prepare(3, a) \
	:: accept(1, a) :: accept(2, a) :: accept(3, a) :: confirm(a) :: DROP(a)

active proctype network() {
end:	do
	PROPOSER(1) PROPOSER(2) PROPOSER(3)
	ACCEPTOR(0) ACCEPTOR(1) ACCEPTOR(2) ACCEPTOR(3) ACCEPTOR(4)
#ifdef WIPE
	:: d_step { promised[0] = 0; voted[0] = 0 }
#endif
#ifdef UNSYNCED
	:: d_step { voted[0] != DROPPED -> voted[0] = 0 }
#endif
	od
}
