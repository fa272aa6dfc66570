// Package support makes the file that an operator sends with a request for help: a node's status, settings, recent messages,
// metrics and profiles. `ledgerd support-bundle` writes it, and docs/monitoring.md is the guide.
//
// The file leaves the organisation, so it must have no secret and none of the users' data. Free text is the danger, because
// an error may quote a key, a row or the name of a topic. The rule follows the layers of the program. The shared log, the peers'
// port, the snapshots and the backup never look into a record, so their texts stay. All other texts are withheld, unless
// this package knows them to be harmless. A new application, attribute or label is therefore withheld without further work.
//
// # Invariants
//
//  1. A Recorder redacts a message before it writes it, so the files in the home are as harmless as the bundle.
//  2. A Recorder holds up a caller for at most errorWait, even if the disk hangs. It drops messages instead.
//  3. A part of the bundle that cannot be gathered does not prevent the others. The file missing.txt names it.
package support
