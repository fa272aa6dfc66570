/* One commit of a child with its parent, for Spin. TestSpin runs it.

   The child has N members, and member 0 is the sender. The model keeps no messages: a request that was sent can reach
   the parent at any later time, and again and again. A stranger knows the id from the start. The parent can be restored
   to each of its earlier states, and forgets an outcome that the sender calls settled.
   A member can crash at any step.

   Faults, each selected by -D:
     TIMELINE   a restored parent takes a missing id for unused
     FORGET     a forgotten outcome counts as aborted
     STRANGER   any member of the parent may use the id
     LATE       the parent accepts a commit after its deadline
     UNSYNCED   a crash undoes a member's note that it has voted
     WAVER      a member that has abstained still asks the parent
     ALONE      one abstention decides */

#define OPEN 0
#define COMMITTED 1
#define ABORTED 2
#define FORGOTTEN 3
#define ABSTAINS 4

/* The parent. It keeps its earlier states, for a restore. */
typedef Parent {
  byte stored;   /* OPEN, COMMITTED or ABORTED */
  bool expired;  /* the log's time has passed the deadline */
  bool dropped;  /* an outcome was deleted */
  byte paid      /* how often the payment was executed with its other parts */
};
Parent now;
Parent past[8];
byte steps;
bool restored; /* the id is of an earlier timeline */
bool lied;     /* the sender has called the commit settled too early */

#define COPY(to, from) to.stored = from.stored; to.expired = from.expired; to.dropped = from.dropped; to.paid = from.paid
#define KEEP if :: !restored -> COPY(past[steps], now); steps++ :: else fi

#ifdef TIMELINE
#define CURRENT true
#else
#define CURRENT (!restored)
#endif

#ifdef FORGET
#define LOST ABORTED
#else
#define LOST FORGOTTEN
#endif

/* outcomeOf in package children. */
#define OUTCOME (now.stored == COMMITTED -> COMMITTED : (!CURRENT -> FORGOTTEN : (now.stored == ABORTED -> ABORTED : \
  (now.dropped -> LOST : (now.expired -> ABORTED : OPEN)))))

#ifdef LATE
#define UNUSED (CURRENT && now.stored == OPEN && !now.dropped)
#else
#define UNUSED (OUTCOME == OPEN)
#endif

/* The child. */
bool sent, withdrawn; /* the sender has sent the commit; it has asked for the abort */
bool skipped;         /* the administrators have told the members to give up what nobody knows */
byte noted[N];        /* on disk: OPEN, COMMITTED, ABORTED or ABSTAINS */
byte claimed[N];      /* in the child's log */
byte decided;         /* by the child's log */
byte acted;           /* what the first member has done with its parts */

inline act(vote) {
  assert(acted == OPEN || acted == vote); /* the replicas never differ */
  acted = vote;
  /* Only a restore or a lying party loses a half. */
  assert(restored || lied || (vote == COMMITTED) == (now.paid == 1))
}

active proctype parent() {
  byte i;
end:
  do
  :: atomic { sent && UNUSED -> KEEP; now.stored = COMMITTED; now.paid++; assert(now.paid == 1 && (restored || lied || acted != ABORTED)) }
  :: atomic { withdrawn && OUTCOME == OPEN -> KEEP; now.stored = ABORTED }
#ifdef STRANGER
  :: atomic { UNUSED -> KEEP; now.stored = COMMITTED }
#endif
  :: atomic { !now.expired -> KEEP; now.expired = true }
  :: atomic { now.expired && now.stored != OPEN && (now.stored == ABORTED || decided != OPEN || lied) -> KEEP; now.dropped = now.stored == COMMITTED; now.stored = OPEN }
  :: atomic { !restored -> KEEP; select(i : 0 .. steps - 1); COPY(now, past[i]); restored = true; i = 0 }
  od
}

active proctype admins() { skipped = true }

active proctype tally() {
  byte i, abstaining;
end:
  do
  :: atomic {
       decided == OPEN ->
       abstaining = 0;
       for (i : 0 .. N - 1) {
         if
         :: claimed[i] == ABSTAINS -> abstaining++
         :: claimed[i] == COMMITTED || claimed[i] == ABORTED -> decided = claimed[i]
         :: else
         fi
       }
#ifdef ALONE
       if :: abstaining > 0 -> decided = ABORTED :: else fi
#else
       if :: abstaining == N -> decided = ABORTED :: else fi
#endif
     }
  od
}

#ifdef WAVER
#define ASKS (noted[me] == OPEN || noted[me] == ABSTAINS)
#else
#define ASKS (noted[me] == OPEN)
#endif

active [N] proctype member() {
  byte me = _pid - 3;
  bool awaited = me == 0; /* a client waits at this process for the commit, which is not sent yet */
  byte answer;
end:
  do
  :: atomic { awaited -> awaited = false; sent = true }
  :: atomic { awaited -> awaited = false; noted[me] = ABORTED } /* the parent cannot be dialled */
  :: atomic { me == 0 && !awaited -> withdrawn = true }
  :: atomic { me == 0 -> lied = true }
  :: atomic { ASKS && !awaited && answer == OPEN -> answer = OUTCOME }
  :: atomic { answer == COMMITTED || answer == ABORTED -> noted[me] = answer; answer = OPEN }
  :: atomic { answer == FORGOTTEN -> if :: skipped -> noted[me] = ABSTAINS :: else fi; answer = OPEN }
  :: atomic { noted[me] == COMMITTED || noted[me] == ABORTED -> act(noted[me]) }
  :: atomic { noted[me] != OPEN -> claimed[me] = noted[me] }
  :: atomic { decided != OPEN -> act(decided) }
  :: atomic { /* a crash */
       awaited = false; answer = OPEN;
#ifdef UNSYNCED
       if :: noted[me] == COMMITTED -> noted[me] = OPEN :: else fi
#endif
     }
  od
}
