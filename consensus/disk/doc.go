// Package disk has the rules for files that the log shares with all other stores of a process: how
// many files each may keep open, and how to write and sync files without stalling the log.
package disk
