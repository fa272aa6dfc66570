// Package access names the clients of a network, and decides what they may do. It knows no protocol
// except the logins of HTTP and SCRAM.
//
//	administrators ── parameters ──► the policy of each organisation, the allowance of each node
//	a member ─────────── Change ───► its Records in the Table, which the log replicates
//	                                        │ Guard.Set
//	a port ── Gate.Login(Proof) ──► Client ◄┘ ── Check, for each request
//
// A network enforces access if it has the application App. Otherwise it is open: it has no named
// clients, and each port admits by address. docs/access.md is the guide, and ADR 021 has the reasons.
//
// # Invariants
//
//  1. A Client has a right only if its Record, its member's allowance and the allowance of the
//     serving node all have it, and so do the Policies of both their organisations. A Record without
//     a current member gives no rights.
//  2. A Client ends when it loses its credential or any right. It gains rights without ending.
//  3. Only the organisation that has added a name can change it, also after a revocation. So another one
//     inherits what an application has granted to the name only if the administrators make it the heir.
//     In a network without organisations, each member counts as one. Package node/clients makes one
//     exception, for the name of an application.
//  4. The Table has no token and no password, and no client may read its commands in the log.
//     Only a snapshot shows its verifiers, to a client that administers and reads everything.
//  5. A node that does not know the Table admits only its operator.
//  6. A right that names resources counts only in CheckResource, CheckSome, CheckPart, CheckAny and
//     a Policy.
//  7. Among several organisations, a token or a password works only at the nodes of its client's
//     organisation, unless its Credential says otherwise.
//  8. Nothing that enters the Table under the newest rules is enough to log in.
package access
