// Package safety says how many more failures a network survives now, and whether a node may stop.
//
// It works on the statuses that the nodes of the last segment give of themselves, and knows no engine:
//
//	a node's status ── Abstains ──► does its vote count, by its own account?
//	all statuses ───── Assess ────► which nodes count, and which serve each application?
//	these sets ─────── spare ─────► how many of them may fail, by the segment's quorums?
//
// Invariants:
//
//  1. In doubt, a node does not count. So a figure may be too low, but it is too high only if a node
//     lies, or does not know of its own fault.
//  2. Only the fields of the status of 1.0 are used, so the figures hold during an upgrade.
//  3. Only messages, metrics and `ledgerd may-stop` depend on the results.
package safety
