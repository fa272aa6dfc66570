package consensus

import "time"

// Health is what a node tells operators about itself, beside the state of its log. Nothing but
// messages for people and metrics may depend on it, because the node may lie.
type Health struct {
	Apps               []AppHealth // by ascending name
	DiskFree, DiskSize uint64      // of the log's disk, in bytes; 0: not measured
	Backup             *BackupHealth
	Refuses            string // why the node refuses writes although it runs, such as a full disk
}

// RateWindow is the time in which AppHealth.Commands are counted.
const RateWindow = 10 * time.Second

// AppHealth is the state of an application on one node.
type AppHealth struct {
	Name     string
	Applied  LSN
	Commands uint64 // applied in the last RateWindow
	// Bytes is the size of the state as its quota counts it. If Quota is 0, it is the size of the
	// application's files.
	Bytes, Quota uint64
	Problem      string // why the application does not advance; it may quote a client's data
	Files        FileHealth
	// Role and Lag are zero unless one node at a time serves the application.
	Role string // "writer" or "standby"
	Lag  uint64 // bytes that a standby has not replayed
}

// FileHealth says where a node has the closed files of an application, in bytes. Each file counts for one of
// Local, Evicted, Unverified, Missing and Pruned.
type FileHealth struct {
	Local   uint64 // on the disk
	Evicted uint64 // only in the node's backup
	// Unverified files should be only in the backup too. But the node has never read them there, or has not listed
	// them since its start or since the last reconfiguration.
	Unverified uint64
	Missing    uint64 // the node must still copy or repair them, or its backup does not answer
	Pruned     uint64 // the operator has given them up, and the node's backup lacks them
	Stored     uint64 // read back from the node's backup
	// Place is equal for nodes that evict into a backup with the same URL. It is 0 unless the node evicts.
	Place uint64
}

// BackupHealth is the state of a node's backup.
type BackupHealth struct {
	LSN       LSN    // the last one in the backup
	UnixMilli uint64 // when the backup was last known to be complete; 0: never
	Failing   bool   // the last attempt has failed

	// Proven is the newest position for which the node has read back and verified a snapshot and all
	// entries since; 0: none.
	Proven          LSN
	ProvenUnixMilli uint64 // the time of that entry
	Damaged         uint64 // bad objects and gaps that the node has found, and has not repaired
	Checks          bool   // false for a node of 1.0, which reports none of these three
}
