// Package kept tests this program against the data of earlier releases. testdata has a directory for
// each release:
//
//	data.tar.zst    a home for each engine with a state of its own, and a snapshot
//	expected.json   the rules, the engines of the log, and the state hashes of each home
//	backup.tar.zst  a backup with two timelines, and the digests at their ends
//	receipts/       a receipt of each kind, with its policy and the facts that it proves
//
// All homes are stages of one log, which passes through every engine and has commands of every
// application. A change to Apply that alters a state hash fails the tests. Make it depend on
// apps.Batch.Rules, and raise the application's Rules. The tests then demand a log of the new rules:
//
//	LEDGERD_SCALE=shard LEDGERD_RECORD=v1.1 go test ./test/kept -run TestRecord
//
// TestMixedNetwork runs this program in one network with the binary of release 1.0.0.
//
// Until a version is published, its rules may change: remove its directory, and record it again.
// Never replace the directory of a published release. The recording needs the programs of `.ci/install
// --long`. The archives have no keys: the tests derive them from their names. LEDGERD_BIN names another
// binary to test.
package kept
