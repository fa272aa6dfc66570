// Package usage counts the bytes and the work that each author of records causes, and bounds them
// where members may lie (consensus.Spec.Budgeted). ADR 042 has the reasons.
//
// Every node keeps its own Accounts. Three parts of the node use them:
//
//	the store        Ordered     charges the bytes of each new entry
//	the dispatcher   Applied     charges the work that an application has metered for an entry, and what it has stored
//	the engine       Acquire     makes this node's records wait until the others will take them
//	                 Proposal    leaves the records of an author in debt out of this node's blocks
//	                 Judge       refuses a block with such records, whoever has proposed it
//
// A debt is a time, as in the generic cell rate algorithm: how long the author must pause until
// its charges are paid at its rate. Each of the three checks tolerates a larger debt than the one
// before, so that honest nodes agree although their applications lag by different amounts.
//
// The work of an entry is known only after Apply, when later blocks may be ordered already. So an
// author may also have only a few entries that an application has yet to apply, and fewer if they may take long.
//
// # Invariants
//
//  1. A charge counts from the time of its entry. So a node that replays old entries, lags or has
//     restarted knows at most the debt that the others know.
//  2. No author pays for another's records. The records that a member forwards count for each observer apart.
//     Only the work of all observers together has a further bound, which does not grow with their number.
//  3. A member's records of a control application, such as a revocation, have their own account. A
//     Seal is free.
//  4. An application that has stopped on this node holds up no record, and one that hangs does so only for a time.
//  5. The work of an author's large records is a debt of its own, with the same rate. So one large deletion
//     delays the next one, and not the leases of the author's other clients.
package usage
