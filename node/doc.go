// Package node opens, runs and closes the parts of one process in the right order. A [Program] lists
// the engines, applications and services; this package names none of them. Most programs call
// package cmd/ledgerd/cli, which calls [Serve].
//
//	Open, from the bottom up           Run                         stop, from the top down
//
//	ports and services                 ┌─► ports and services      1. finish the running requests
//	        ▲                          │
//	applications                       └─► apply.Dispatcher.Run           2. host
//	        ▲                                                      3. applications
//	virtual.Open: log and engine
//	        ▲                                                      4. log service for the peers
//	listener for the peers                                         5. log and engine
//	        ▲                                                      6. listener for the peers
//	lock of the home                                               7. lock of the home
//
// Invariants:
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
//  6. The log is trimmed only below the oldest kept snapshot, and only entries that no application
//     needs after a power failure (trim.go). The same holds for the dropped payloads of each
//     application (payloads.go). Neither runs ahead of the node's backup (backup.go).
//  7. A snapshot replaces the data of a home completely or not at all. It replaces data with log
//     entries only if it is ahead of them, and if the new log takes over the node's votes
//     (rejoin.go).
package node
