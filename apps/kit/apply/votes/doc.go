// Package votes knows how applications have voted on the transactions of atomic entries. Package apply
// has the protocol, and ADR 025 has the reasons. A vote has two sources:
//
//	Local   this node has seen the application vote
//	Tally   members have appended a Record to the log (the decision record of Tango, SOSP '13, §4.1)
//
// A commit needs only the first. The second serves a node on which a participant is stopped, removed or
// restored from a snapshot.
//
// # Invariants
//
//  1. A no is synced before its application goes on, and a yes is never written. So an application
//     that has passed a transaction without a stored no has said yes, also after a power failure.
//  2. Invariant 1 does not cover the entries in a state that came from a snapshot. Local knows no votes
//     on them.
//  3. A Tally is a function of the log. It accepts a vote from one more member than may lie, and
//     never changes the vote afterwards.
//  4. After a removal or a skip, the missing votes become no only when all members say that the earlier
//     state is gone. A single member that ran it could have committed.
//  5. The vote of an apps.LastAgent cannot be computed again, so its Outcome is synced before the vote, also a yes.
//     One such vote becomes no when each member has synced that it abstains, or says that its state is gone.
//
// # Formats
//
// A command of the application atomic is a list of vote records:
//
//	LSN, uvarint | place of the application in the entry's names, plus 128 if Abstains 1 | Cast, plus 128 if Gone 1 | No, uvarint
//
// Local has these keys in pebble. Numbers are big-endian.
//
//	's' application         LSN 8: the votes after it are known
//	'n' LSN 8 application   the log's digest 32 | No 8
//	'o' LSN 8 application   the log's digest 32 | an Outcome 1, for each of 64 transactions
package votes
