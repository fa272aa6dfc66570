// Package apps has the applications that play the shared log, each in a directory of its own. The
// ledger (package ledger) is one too, and larger. The guide docs/applications.md shows a whole
// program with an application in memory. Package counter is the example with a state on disk.
//
// # From a request to its answer
//
//	curl -X POST http://ADDRESS/counters/orders
//	   │
//	   ▼
//	handler        checks the request and makes a command of it        counter/http.go
//	   │ Player.Propose(command)
//	   ▼
//	host           puts all commands that wait into one record         apps/kit/apply
//	   │
//	   ▼
//	shared log     gives the record its position; a quorum stores it   consensus
//	   │
//	   ├─────────────────────┬─────────────────────┐   each node reads the same commands
//	   ▼                     ▼                     ▼   in the same order
//	Apply: 41 + 1 = 42    Apply: 41 + 1 = 42    Apply: 41 + 1 = 42     counter/counter.go, add.go
//	   │
//	   ▼
//	{"value":42}   from the node that was asked
//
// A read takes no record. Player.Sync waits until this node has applied everything that any node
// has acknowledged, and then the handler reads the state.
//
// # An application of your own
//
//  1. A state machine. A small one lives in memory, and supplies Apply, Save and Load to package
//     memstate. A larger one keeps its keys in package diskstate and supplies Apply, as counter does.
//     Both packages add the rest of apps.App: position, digest, durability and snapshots.
//     Apply is a function of the state and the commands: it sees no clock, no random numbers and no
//     network, and does not depend on the order of a Go map. It answers a bad command with a
//     result. An error stops the application.
//     Apply charges Command.Meter for its work, because it shares the node's process. Both packages
//     charge for the command and for storage, and undo a command beyond its budget or the quota.
//     Command.Author is the member that accepted the command. No member can forge it, so Apply can
//     grant rights by it, as counter does.
//  2. A network interface: HTTP below a path (apps.Server), or another protocol with a port of its
//     own (apps.Listener), as package kv/etcd. It sends writes through Player.Propose, and calls
//     Player.Sync before it reads. After a consensus.ErrUnknownFate it must not say that nothing
//     happened. For HTTP, memstate.Replica and package httpapi follow these rules.
//  3. A declaration (apps.Kind) in the list of a node.Program. The program may be a module of your
//     own, which edits no file here. `log reconfigure --apps +NAME` adds the application to a network.
//     The Kind's function Describe says in a line what a command does, for the people who read the log.
//     If the Kind has ValidateParams, --app-param NAME.PARAMETER=VALUE
//     sets parameters, which Apply reads with AppEnv.Params.
//  4. If the state is worth a question in SQL: tables (apps.TableSource), as counter/tables.go has them.
//     A client of the node's SQL port with the right counter:read
//     can then ask SELECT name, value FROM counter.counters,
//     also together with the ledger's blocks, all at one position of the log.
//     The interface has two methods. Tables describes the tables. ReadTables returns the
//     rows as they are at that moment, from a snapshot or from the state's history.
//  5. A test that calls apptest.Run, which crashes, restarts and restores the application,
//     compares replicas, and sends hostile commands.
//
// Applications import consensus and its border, apps/kit/apply, but not each other. An application
// with leases also implements apps.Timed, which gives it a clock that is the same on all nodes.
package apps
