package etcd

import (
	"cmp"
	"slices"
	"sync"

	"go.etcd.io/etcd/pkg/v3/adt"
)

// overlaps bounds the watches of ranges that cover one key. The node sends each change of the key to each of them.
type overlaps struct {
	limit int

	mu     sync.Mutex
	ranges adt.IntervalTree // the value of a range is a *int, the number of its watches
	all    int              // watches
}

// add counts the watch of a range, and reports whether the limit allows it. If so, remove must follow.
func (o *overlaps) add(keys adt.Interval) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.all >= o.limit && o.depth(keys) >= o.limit {
		return false
	}
	if same := o.ranges.Find(keys); same != nil {
		*same.Val.(*int)++
	} else {
		o.ranges.Insert(keys, new(1))
	}
	o.all++
	return true
}

func (o *overlaps) remove(keys adt.Interval) {
	o.mu.Lock()
	defer o.mu.Unlock()
	count := o.ranges.Find(keys).Val.(*int)
	if *count--; *count == 0 {
		o.ranges.Delete(keys)
	}
	o.all--
}

// depth returns the most watches that cover one key, among those that intersect a range.
func (o *overlaps) depth(keys adt.Interval) (most int) {
	type edge struct {
		at     adt.Comparable
		change int
	}
	var edges []edge
	for _, r := range o.ranges.Stab(keys) {
		edges = append(edges, edge{r.Ivl.Begin, *r.Val.(*int)}, edge{r.Ivl.End, -*r.Val.(*int)})
	}
	slices.SortFunc(edges, func(a, b edge) int { return cmp.Or(a.at.Compare(b.at), a.change-b.change) })
	now := 0
	for _, e := range edges {
		now += e.change
		most = max(most, now)
	}
	return most
}
