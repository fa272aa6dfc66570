package apps

import "context"

// An ImportKind declares how an application takes over the state of another system. Package
// importer does the rest.
type ImportKind struct {
	// The help of the command `APP import`: its arguments, an example of them, one line, and the text.
	Args, Example, Short, Long string
	// Read checks the other system's files, and calls add for each item that the application's
	// importer.Target will get. The same files give the same items. There is at least one path.
	// Damage is a consensus.ErrCorrupt.
	Read func(ctx context.Context, paths []string, add func(item []byte) error) ([]Fact, error)
}

// A Fact about an import lets the operator compare it with the other system.
type Fact struct {
	Name  string
	Value any // a number or a string
}
