// Package apps is the contract between the shared log and its applications. It has everything that an
// application implements, and everything that a node gives it. docs/applications.md is the guide, with
// two whole programs.
//
// An application is a replicated state machine. Every node has a copy of its state, and applies the same
// commands in the same order, so all copies stay equal. Tango calls it a view (SOSP '13), and Delos an
// applicator (SOSP '21). Several applications share one log, and each sees only its own commands.
//
// # From a request to its answer
//
//	curl -X POST http://ADDRESS/counters/orders
//	   │
//	   ▼
//	handler        checks the request and makes a command of it        counter/http.go
//	   │ Log.Propose(command)
//	   ▼
//	dispatcher     puts all commands that wait into one record         kit/apply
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
// A read takes no record. Log.Sync waits until this node has applied everything that any node has
// acknowledged, and then the handler reads the state.
//
// # What an application consists of
//
//  1. A state machine, App. Its Apply is a function of the state and the commands: it sees no clock,
//     no random numbers and no network, and does not depend on the order of a Go map. It answers a
//     bad command with a result, because an error stops the application. It charges Command.Meter
//     for its work, because it shares the node's process.
//  2. A network interface: HTTP below a path (Server), or another protocol on a port of its own
//     (Listener). It writes with Log.Propose, and calls Log.Sync before it reads.
//  3. A declaration, Kind, in the list of a node.Program. The program may be another module.
//
// The other interfaces are optional: Timed for leases and timeouts, TableSource for SQL clients,
// PartKind for atomic commits with other applications, and Worker for work in the background.
//
// # The kits
//
// Few applications implement App by themselves. The packages in kit do most of it:
//
//	memstate    an App from Apply, Save and Load, for a small state in memory
//	diskstate   all methods of App but Apply, for keys and values on disk
//	httpapi     the common parts of HTTP interfaces
//	access      the names, rights and logins of clients
//	port        connections, and the memory that their requests may use
//	ensemble    the other members to which a node may send its clients
//	statehash   an incremental hash of a set, for App.StateHash
//	importer    installs the state of another system
//	apptest     the test suite for every application: crashes, snapshots and hostile commands
//	apply       the runtime that calls Apply; its documentation has the invariants
//
// The other directories are ledgerd's own applications, of which counter is the smallest. They do not
// import each other. The ledger (package ledger) is an application too.
package apps
