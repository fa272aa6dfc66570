package node

// Helpers for the tests with package ethrpc, which imports this package.
var (
	SnapshotOptions = snapshotOptions
	RunNode         = run
	Extend          = extend
	AddToCounter    = add
	TransferRecord  = transferRecord
)
