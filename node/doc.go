// Package node opens, runs and closes the parts of one process in the right order. A [Program] lists
// the engines, applications and services; this package names none of them. Most programs call
// package cmd/ledgerd/cli, which calls [Serve].
//
// A [Node] keeps the log with its engines, the ports, and what it reports about itself. It leaves the
// rest to these packages, and none of them sees the Node:
//
//	peering     the listener for the other nodes, and their rights
//	supervisor  starts, stops, repairs, skips and upgrades applications
//	statesync   makes, fetches, proves and installs snapshots
//	retention   trims the log, drops payloads, runs the backup
//	tiering     copies, stores and evicts the closed files of applications
//	scrub       reads all stored data again, to find damage
//	offline     recovers, restores and verifies a stopped node, through a [Locked] or a [Stopped]
//
// # Order
//
//	Open                                     stop
//
//	1. lock of the home, closed files        1. finish the running requests
//	2. listener for the peers                2. Options.Finish, then each apps.Finisher
//	3. join or rejoin by a snapshot          3. end the dispatcher and the background loops
//	4. engines, log, backup                  4. close the parts, from 8. back to 1.
//	5. log service for the peers
//	6. applications and their tunnels
//	7. snapshots
//	8. ports and services
//
// # Locks
//
// No lock of this package is held while an application is opened or closed. Where two locks are held,
// this is their order:
//
//	accessFollower.mu     before Supervisor.mu, the log's locks, and the locks of the application access
//	Supervisor.changing   before Supervisor.mu, and the locks of the log, the dispatcher and any application
//
// The log calls peering.Peers.Follow, which locks the roster, and opens an observer, which locks
// Node.rotation. So the holder of either never calls the log. The holder of reconfigurations.mu takes
// no other lock.
//
// # Invariants
//
//  1. A part starts only after the parts below it are open, and closes only after the parts above
//     it. A failed Open closes the parts that it has opened.
//  2. A clean stop closes the applications, so the next start replays nothing. If the stop takes longer
//     than node.stop_timeout, Run returns anyway, because the log has everything that was
//     acknowledged.
//  3. If the store, the log or an essential application fails for good, the node stops serving at
//     once, and Run returns the cause. Any other application stops alone.
//  4. After a failed write or fsync of the log, the node calls Options.Fatal before it answers any
//     of the appends in that write. It does not retry, because the kernel may regard the page as
//     clean after a failed fsync. It also closes nothing, because closing could wait for the disk.
//  5. A node orders only as the member with its node key, and only with the log store that Prepare
//     made or with which it has ordered before.
package node
