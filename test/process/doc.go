// Package process runs real processes for tests: ledgerd, clusters of it, and other servers.
//
// A [Process] is any program, and a [Node] is one run of a ledgerd that serves. A [Cluster] is a
// network that `ledgerd testnet init` has made. Its nodes are of the type [Replica], which outlives
// its processes, so a test can kill a replica and start it again:
//
//	c := process.NewCluster(t, 3, "--engine", "raft", "--apps", "kv")
//	c.Start()
//	leader := c.Leader()
//	c.Kill(leader)
//	c.Reconfigure("--engine", "paxos")
//	c.Start(leader)
//	c.Agree()
//
// The package has no clients of the applications, because many test binaries link it. A package of
// tests embeds the Cluster in a type that adds its own clients and its load.
//
// Invariants:
//
//  1. No process outlives the test that has started it. If that test fails, it logs the messages of
//     each process.
//  2. A method of Cluster that takes replicas applies to all nodes if it is given none.
//  3. A method without an error result fails the test, and waits at most testenv.Timeout for an event.
package process
