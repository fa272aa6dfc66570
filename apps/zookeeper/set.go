package zookeeper

import (
	"cmp"

	"github.com/google/btree"
)

// A set has strings in ascending order, so no request has to sort them. The zero value is empty.
type set struct{ tree *btree.BTreeG[string] }

func (s *set) add(name string) {
	if s.tree == nil {
		s.tree = btree.NewWithFreeListG(32, cmp.Less[string], btree.NewFreeListG[string](0))
	}
	s.tree.ReplaceOrInsert(name)
}

func (s *set) remove(name string) {
	if s.tree == nil {
		return
	}
	if s.tree.Delete(name); s.tree.Len() == 0 {
		s.tree = nil
	}
}

func (s set) len() int {
	if s.tree == nil {
		return 0
	}
	return s.tree.Len()
}

// first returns the least string of a set that is not empty.
func (s set) first() string {
	name, _ := s.tree.Min()
	return name
}

// all is an iter.Seq. The set must not change meanwhile.
func (s set) all(yield func(string) bool) {
	if s.tree != nil {
		s.tree.Ascend(yield)
	}
}
