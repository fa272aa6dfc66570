// Package mutants checks that the tests notice a broken invariant. For each numbered invariant in
// the doc.go files of the shared log, it plants a bug (a mutant) and runs the test that must fail.
//
// # Model
//
//	table_test.go    invariant, planted bug, test that catches it
//	      │
//	      ├──► TestTable     always: the table matches the sources
//	      └──► TestMutants   LEDGERD_MUTANTS=…: the tests pass without the bugs and fail with them
//
// All bugs of a package are compiled into one test binary, because building a binary for each takes
// minutes. Each bug lies in one function. The overlay of the go command (-overlay) adds a copy of
// that function with the bug, and a first statement to the function itself:
//
//	func (s *Store) write(sync bool) error {
//		if plantedBug == "consensus-4" { return s.write_consensus_4(sync) }
//		...
//	}
//
// The variable is set from the environment when the binary starts. No file of the repository
// changes.
//
// # Adding a mutant
//
// Add a line to the table and run:
//
//	LEDGERD_MUTANTS=consensus-4 go test -v ./test/mutants   # ids separated by commas, or all
//
// Keep the replaced text short, so that changes of the code around it do not break the mutant.
package mutants
