// Package disk has the rules for files that the log shares with all other stores of a process: how
// many files each may keep open, how to write and sync files without stalling the log, and how to
// read them again to find damage.
package disk
