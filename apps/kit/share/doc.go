// Package share divides a limit, such as a quota of bytes or a number of sessions, among the named
// clients and the organisations that use it. docs/shares.md is the guide, and ADR 044 has the reasons.
//
// An application stores a Holder with each object, and counts the objects in a Table, which it rebuilds
// when it loads its state. Apply asks the Table before the state grows, for the Sender of the command.
// A port asks the same Table for its client, whose own limit Apply does not know.
//
// # Invariants
//
//  1. A named client grows to at most seven eighths of what the others have left to its organisation.
//  2. Half of the limit is reserved for the organisations that may write, in equal parts. A sender
//     that a policy confines to a part of the application takes nothing from another's reserve.
//  3. Such a sender can use its organisation's reserve whatever the others hold. So the total exceeds
//     the limit if older data, or growth that an application cannot refuse, have filled the reserves.
//  4. Without a policy and a client's name, only the limit counts, as under the rules of version 1.0.
package share
