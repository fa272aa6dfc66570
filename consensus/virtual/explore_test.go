package virtual

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"reflect"
	"slices"
	"strings"
	"time"
	"unsafe"

	"ledgerd/consensus"
)

// This file enumerates the states of a small network (explore_model_test.go), breadth first. Two
// states with the same canonical form are one state. The canonical form of a step function is made
// by reflection from all of its fields, so that a new field is part of it without a change here.

// canon writes the canonical form of a value. Pointers stand for what they point to. Times are
// compared with now: see age.
type canon struct {
	b      []byte
	now    time.Time
	unused map[string]bool // fields that decide nothing any more
}

// An age is all that the canonical form keeps of a time. All timeouts of the model are longer than
// recently, and its clocks either move by seconds or by more than any timeout.
const recently = 15 * time.Minute

func (c *canon) age(t time.Time) byte {
	switch d := c.now.Sub(t); {
	case t.IsZero():
		return 0
	case d >= recently:
		return 1 // every timeout since then is over
	case d > -recently:
		return 2
	default:
		return 3 // a deadline that is still to come
	}
}

// deadlines are the fields that are only compared with the present time. An expired deadline is the
// same as none.
var deadlines = map[string]bool{"after": true, "again": true, "until": true}

// marks are the times that matter only by being set. Timeouts that begin at them have expired by
// the next move.
var marks = map[string]bool{"Switcher.lost": true, "Attempt.enough": true, "Attempt.sealed": true}

func (c *canon) u64(n uint64) { c.b = binary.AppendUvarint(c.b, n) }

func (c *canon) value(v reflect.Value) {
	switch at := reachable(v).(type) {
	case *time.Time:
		c.b = append(c.b, c.age(*at))
		return
	// Options, and values that the request's hash covers.
	case *time.Duration, *SwitcherOptions, *AttemptOptions, *consensus.Request, *[]consensus.Signature:
		return
	case *consensus.Segment:
		c.u64(uint64(at.Epoch))
		c.b = append(c.b, at.Identity[:4]...)
		return
	case *consensus.Member:
		c.u64(at.ID)
		return
	case *consensus.Record: // the Seals of one request differ only in whose attestations they hold
		c.b = append(c.b, 'r')
		return
	case *consensus.Ready:
		c.u64(uint64(at.At))
		return
	case *error:
		c.b = append(c.b, fmt.Sprintf("%T", *at)...)
		return
	}
	switch v.Kind() {
	case reflect.Pointer:
		if c.b = append(c.b, 'p'); !v.IsNil() {
			c.value(v.Elem())
		}
	case reflect.Struct:
		for i := range v.NumField() {
			switch name := v.Type().Field(i).Name; {
			case c.unused[name]:
			case deadlines[name]:
				at := reachable(v.Field(i)).(*time.Time)
				c.b = append(c.b, map[bool]byte{true: 1}[c.age(*at) == 3])
			case marks[v.Type().Name()+"."+name]:
				at := reachable(v.Field(i)).(*time.Time)
				c.b = append(c.b, map[bool]byte{true: 1}[!at.IsZero()])
			default:
				c.value(v.Field(i))
			}
		}
	case reflect.Slice, reflect.Array:
		c.u64(uint64(v.Len()))
		for i := range v.Len() {
			c.value(v.Index(i))
		}
	case reflect.Map:
		keys := open(v).MapKeys()
		slices.SortFunc(keys, func(a, b reflect.Value) int { return int(a.Uint()) - int(b.Uint()) })
		for _, k := range keys {
			c.u64(k.Uint())
			value := reflect.New(v.Type().Elem()).Elem()
			value.Set(open(v).MapIndex(k))
			c.value(value)
		}
		c.b = append(c.b, 'm')
	case reflect.Bool:
		c.b = append(c.b, map[bool]byte{true: 1}[v.Bool()])
	case reflect.Int, reflect.Int64:
		c.u64(uint64(v.Int()))
	case reflect.Uint8, reflect.Uint32, reflect.Uint64:
		c.u64(v.Uint())
	case reflect.String:
		c.b = append(append(c.b, v.String()...), 0)
	default:
		panic(fmt.Sprintf("explore: no canonical form of %v", v.Type()))
	}
}

// reachable returns a pointer to an addressable value, also of an unexported field.
func reachable(v reflect.Value) any {
	if !v.CanAddr() {
		return nil
	}
	return reflect.NewAt(v.Type(), unsafe.Pointer(v.UnsafeAddr())).Interface()
}

// open returns an addressable value without the ban on unexported fields.
func open(v reflect.Value) reflect.Value {
	return reflect.NewAt(v.Type(), unsafe.Pointer(v.UnsafeAddr())).Elem()
}

// Fields that an Attempt only reports, and fields that it ignores after making its Seal.
var (
	asked    = map[string]bool{"asked": true, "pause": true}
	reported = map[string]bool{"err": true, "ordering": true, "result": true, "sigs": true, "hash": true}
	prepared = map[string]bool{"err": true, "ordering": true, "result": true, "sigs": true, "hash": true, "ready": true, "agreed": true, "tried": true, "begun": true, "enough": true, "at": true}
)

// canonical returns the canonical form of what p points to.
func canonical(p any, now time.Time) string {
	c := &canon{now: now, unused: asked}
	if a, ok := p.(*Attempt); ok {
		c.unused = reported
		if a.stage > Preparing {
			c.unused = prepared
		}
	}
	c.value(reflect.ValueOf(p).Elem())
	return string(c.b)
}

// cloned returns a copy of a step function. The copy shares only data that no step changes.
func cloned[T any](p *T) *T {
	c := new(T)
	*c = *p
	separate(reflect.ValueOf(c).Elem())
	return c
}

// separate replaces pointers, slices and maps in v by copies, but for those that no step changes.
func separate(v reflect.Value) {
	switch reachable(v).(type) {
	case *time.Time, *SwitcherOptions, *AttemptOptions, *consensus.Request, *[]consensus.Signature, *consensus.Segment, *consensus.Member, *consensus.Record, *error, **consensus.Record, **consensus.Ready:
		return
	}
	v = open(v)
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			to := reflect.New(v.Type().Elem())
			to.Elem().Set(v.Elem())
			separate(to.Elem())
			v.Set(to)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			separate(v.Field(i))
		}
	case reflect.Slice:
		to := reflect.MakeSlice(v.Type(), v.Len(), v.Len())
		reflect.Copy(to, v)
		for i := range to.Len() {
			separate(to.Index(i))
		}
		v.Set(to)
	case reflect.Map:
		to := reflect.MakeMap(v.Type())
		for _, k := range v.MapKeys() {
			to.SetMapIndex(k, v.MapIndex(k))
		}
		v.Set(to)
	default:
	}
}

// A move leads from one state to the next.
type move struct {
	what string
	to   *exWorld
}

// exploration is the graph of all states that were reached.
type exploration struct {
	ids   map[[2]uint64]int32
	from  []int32  // the state from which each was reached first; -1 for the first
	edges []uint64 // pairs: from a state, to a state
	goals []int32
	depth int
}

// explored is what explore returns: how much there is, and the shortest way to the first violation.
type explored struct {
	states, moves, depth int
	left                 int // states whose moves were not looked at
	violation            string
	path                 []string
}

func (e explored) String() string {
	s := fmt.Sprintf("%d states, %d moves, at most %d moves from the first", e.states, e.moves, e.depth)
	if e.left > 0 {
		s += fmt.Sprintf("; more lie behind %d of them", e.left)
	}
	if e.violation != "" {
		s += fmt.Sprintf("\nviolation: %s\n%s", e.violation, strings.Join(e.path, "\n"))
	}
	return s
}

// explore visits and checks every state that can be reached from first. Then it checks that some
// moves lead from each state to a state at rest. If there are more states than the limit, it stops
// after a number of moves, without the last check.
func explore(first *exWorld, limit int) explored {
	x := &exploration{ids: map[[2]uint64]int32{}}
	frontier := []*exWorld{first}
	x.add(first, -1)
	for ; len(frontier) > 0; x.depth++ {
		var next []*exWorld
		for _, w := range frontier {
			for _, m := range w.moves() {
				id, fresh := x.add(m.to, w.id)
				x.edges = append(x.edges, uint64(w.id)<<32|uint64(id))
				if !fresh {
					continue
				}
				if why := m.to.violation(); why != "" {
					return x.result(first, why, id)
				}
				next = append(next, m.to)
			}
		}
		frontier = next
		if len(x.from) > limit {
			e := x.result(first, "", -1)
			e.left = len(next)
			return e
		}
	}
	if stuck := x.stuck(); stuck >= 0 {
		return x.result(first, "no schedule leads to rest from here", stuck)
	}
	return x.result(first, "", -1)
}

// add gives a state its number, and reports whether it is new.
func (x *exploration) add(w *exWorld, from int32) (int32, bool) {
	h := w.hash()
	id, known := x.ids[h]
	if !known {
		id = int32(len(x.from))
		x.ids[h] = id
		x.from = append(x.from, from)
		if w.rests() {
			x.goals = append(x.goals, id)
		}
	}
	w.id = id
	return id, !known
}

// stuck returns the first state from which none at rest can be reached; -1 if there is none.
func (x *exploration) stuck() int32 {
	// By the state to which they lead.
	slices.SortFunc(x.edges, func(a, b uint64) int { return int(a&0xffffffff) - int(b&0xffffffff) })
	begin := make([]int, len(x.from)+1)
	for _, e := range x.edges {
		begin[e&0xffffffff+1]++
	}
	for i := range x.from {
		begin[i+1] += begin[i]
	}
	good := make([]bool, len(x.from))
	queue := slices.Clone(x.goals)
	for _, id := range queue {
		good[id] = true
	}
	for len(queue) > 0 {
		id := queue[0]
		queue = queue[1:]
		for _, e := range x.edges[begin[id]:begin[id+1]] {
			if from := int32(e >> 32); !good[from] {
				good[from] = true
				queue = append(queue, from)
			}
		}
	}
	return int32(slices.Index(good, false))
}

// result makes a dialogue of the shortest way to a state: it replays the moves.
func (x *exploration) result(first *exWorld, violation string, at int32) explored {
	e := explored{states: len(x.from), moves: len(x.edges), depth: x.depth, violation: violation}
	if violation == "" {
		return e
	}
	var ids []int32
	for id := at; id > 0; id = x.from[id] {
		ids = append(ids, id)
	}
	for w := first; len(ids) > 0; ids = ids[:len(ids)-1] {
		for _, m := range w.moves() {
			if x.ids[m.to.hash()] == ids[len(ids)-1] {
				e.path = append(e.path, m.what, "----", m.to.String())
				w = m.to
				break
			}
		}
	}
	return e
}

// hash returns 128 bits of the canonical form of the whole state.
func (w *exWorld) hash() (h [2]uint64) {
	sum := fnv.New128a()
	_, _ = sum.Write(w.canonical())
	b := sum.Sum(nil)
	return [2]uint64{binary.BigEndian.Uint64(b), binary.BigEndian.Uint64(b[8:])}
}
