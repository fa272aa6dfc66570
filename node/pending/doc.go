// Package pending keeps the requests that wait for the signatures of administrators, and carries a
// request out once it has enough of them.
//
//	administrator ── Submit ──► List of its node ◄── exchange ──► List of each member
//	                                                                   │ threshold reached
//	                                                                   ▼
//	                                                             Log.Reconfigure
//
// The requests are not in the log. They need no order, because answers are only ever added and each
// carries a signature. And they must work while applications have stopped, because a request is the
// cure for that (docs/adr/038-organisations.md).
//
// # Invariants
//
//  1. A List has only requests that an administrator has signed and that could succeed when they
//     arrived, and only answers with the valid signature of an administrator. So no node can forge one.
//  2. Answers are never removed, and a decline outweighs the same administrator's signature. So nodes
//     agree whatever the order of arrival, and a replay changes nothing.
//  3. Each request takes up the room of one organisation that has signed it, until it expires or is
//     outdated. So no organisation can use up the room of another.
//  4. Submit returns after the answers are on this node's disk, and were offered to every member.
//  5. Without a request for the next epoch, a List sends nothing by itself.
package pending
