// Package servers tests log servers with real processes: their part in the quorums, their disks, and
// recoveries from their slots. The writes are puts of the key-value store.
package servers
