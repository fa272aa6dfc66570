// Package peers compares ledgerd with the nodes that its users come from: `geth --dev` and Anvil.
//
//	make bench-peers
//
// Every node is a process of its own with its data on disk (Anvil keeps everything in memory), and
// the clients speak HTTP and websocket. The load is ERC-20 transfers. Clients and nodes share the
// machine's cores.
//
// Each peer has the settings that its own users would choose for the load, and the report prints
// them with its version. ledgerd has its default settings.
//
// The nodes take turns in each round, so that other load on the machine affects all of them alike.
// The report has the medians over the rounds, their ratio to geth, and the disk's fsync times
// during the runs: latencies of two runs with different disks must not be compared. After each run
// the balances of all receivers are checked.
//
// Further benchmarks compare with etcd, Kafka, NATS, PostgreSQL and ZooKeeper, and measure networks and their limit, an hour
// of load, a large chain, an overload, idle applications, atomic commits, and Paxos beside Raft.
// docs/performance.md has their tables.
package peers
