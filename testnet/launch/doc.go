// Package launch makes and runs networks on one machine. Init writes the homes of the nodes, and
// Up runs the nodes as child processes.
//
//	D/node0 …            homes (package home); Up writes the log of each node to its ledgerd.log
//	D/server0 …          homes of the log servers
//	D/admin.key          ed25519 key that signs reconfigurations              0600
//	D/accounts.json      [{address, privateKey}], funded in the genesis       0600
//
// Invariants:
//
//  1. Init makes a complete network or nothing. It writes the files beside D and renames the
//     directory.
//  2. Init makes the first log of each member, with a one-time mark that allows the member to vote
//     in the first segment. A home that has lost its log has no mark, so it does not vote without
//     knowing its earlier votes. Observers have no mark either.
//  3. Up never restarts a node. It reports a node that ends by itself at once, and again in its
//     error.
//  4. No node outlives Up. On Linux, this holds even if Up is killed, because the kernel notifies
//     the children.
package launch
