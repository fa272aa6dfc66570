package vm

// A Change is what the network's administrators change in the state, with a new segment of the log.
type Change struct {
	Upgrade     bool   // from the rules of ledgerd 1.0
	MaxCodeSize uint64 // bytes; 0: unchanged
}

// IsZero reports whether c changes nothing.
func (c Change) IsZero() bool { return c == Change{} }
