// Package engine is the contract between the shared log and a consensus engine, such as Raft or
// CometBFT. It has everything that an engine implements, and everything that a node gives it.
//
//	Kind     declares the engine to a program: its name, the faults that it tolerates, and New
//	Engine   runs on one node, and opens a Loglet for each segment that the node orders
//	Loglet   orders the records of one segment, together with the loglets of the other members
//	Env      is what the node offers: keys, a clock, and a Transport to the other members
//
// A loglet only decides an order. It hands the ordered records to a store.Replica, which checks them,
// gives them their positions, and stores them. So an engine needs no code for duplicates, digests,
// reads or changes of the members.
//
// Package local is the smallest engine, and package logtest tests this contract. The other
// interfaces here are optional. docs/consensus.md is the guide.
package engine
