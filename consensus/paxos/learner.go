package paxos

// A learner collects the values of one ballot in memory, until they are chosen and applied. A member
// that lacks a value gets its entries from another member (catchup.go), or the value itself from the
// next leader.
type learner struct {
	applied uint64 // all slots up to here are in the log
	ballot  ballot
	chosen  uint64            // as the ballot has announced
	values  map[uint64][]byte // that the ballot has proposed, for slots after applied
	bytes   int               // of the values
}

// commit takes in a ballot's announcement. The ballot is not below the learner's.
func (l *learner) commit(b ballot, chosen uint64) {
	if b != l.ballot {
		*l = learner{applied: l.applied, ballot: b, values: map[uint64][]byte{}}
	}
	l.chosen = max(l.chosen, chosen)
}

// learn keeps a value that the learner's ballot has proposed.
func (l *learner) learn(v vote) {
	if _, known := l.values[v.slot]; !known && v.slot > l.applied {
		l.values[v.slot] = v.value
		l.bytes += len(v.value)
	}
}

// value returns the chosen value of a slot, if the learner knows it.
func (l *learner) value(slot uint64) ([]byte, bool) {
	v, ok := l.values[slot]
	return v, ok && slot <= l.chosen
}

// advance notes that all slots through applied are in the log.
func (l *learner) advance(applied uint64) {
	l.applied = applied
	for slot := range l.values {
		if slot <= applied {
			l.forget(slot)
		}
	}
}

func (l *learner) forget(slot uint64) {
	l.bytes -= len(l.values[slot])
	delete(l.values, slot)
}
