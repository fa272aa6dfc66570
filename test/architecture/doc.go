// Package architecture tests the direction of imports in the repository, what packages export, and how
// large they are.
//
// The parts of the repository, called rooms here, are the top-level directories and, below consensus,
// the engines and the test suites. The table rooms in check.go lists the allowed imports between
// them:
//
//	cmd/ledgerd ─┬─> cli ──> testnet ──> node ──> logapi ──> jsonrpc ──> listen ──> consensus
//	             ├─> node/ethrpc ──> rpc ──> ledger ──> vm ──> contracts
//	             ├─> apps/<application> ──> apps, apps/kit ──> consensus
//	             └─> consensus/<engine> ──> consensus
//
// The rules:
//
//  1. A package imports only rooms that the table allows for its room. ledger, its other packages
//     and vm import nothing of ledger/dev.
//  2. Only cmd/ledgerd and tests import an engine. Engines do not import each other. cli and node
//     depend on no application, and on none of their libraries. Package rpc imports neither rpc/trace
//     nor rpc/explorer, and no package below rpc imports rpc/dev.
//  3. Only tests import test suites such as consensus/logtest. All tests may import test/testenv.
//  4. No package below consensus imports go-ethereum. Only the engine that is built on a consensus
//     library imports it.
//  5. Applications import their contract (packages apps and apps/kit) and the model of the log, but
//     neither the log's store, nor the ledger, nor each other. consensus imports nothing of apps.
//  6. The set of top-level directories is fixed. A new room starts with a line in the table.
//  7. The table has no cycle.
//  8. A package exports only what another package uses, or the tests of another package.
//  9. Each top directory, each package and the two contracts stay below their ceilings of lines, files
//     and exported names. ceilings_test.go has the numbers, and says how to raise one.
//
// The test of rules 1 to 7 parses files and does not build them, so these rules also hold for files
// with build tags.
//
// Rule 8 allows everything that comes with a used export:
//
//   - the types in its signature, in its fields and in the methods of an interface
//   - the constants of a type
//   - the other fields of a struct, and fields with a tag, which an encoder needs
//   - methods with which a type implements an interface
//
// It does not apply to generated code, test suites, and packages for code outside of this
// repository (published in exports.go).
package architecture
