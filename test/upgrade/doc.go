// Package upgrade takes networks from the real release 1.0.0, which the tests build from its commit, to
// this program. It also gives this program the files that 1.0.0 has made. `.ci/shard upgrade` runs these tests.
// TestEndurance then runs such a network for hours under random faults.
package upgrade
