// Package queue has a priority queue whose items can move and leave at any time.
package queue

import "container/heap"

// An Item is a pointer to a struct that embeds Place. It is in at most one queue.
type Item[T any] interface {
	Compare(T) int // as cmp.Compare
	place() *Place
}

// A Place is the position of an item. The zero value is in no queue.
type Place struct{ at int } // 1 + the index

func (p *Place) place() *Place { return p }

// A Queue has its least item at index 0. The others are in no useful order.
type Queue[T Item[T]] []T

// Put adds an item. If the item is there already, Put moves it after a change of its priority.
func (q *Queue[T]) Put(item T) {
	if at := item.place().at; at > 0 {
		heap.Fix((*asHeap[T])(q), at-1)
	} else {
		heap.Push((*asHeap[T])(q), item)
	}
}

// Remove takes an item out, if it is there.
func (q *Queue[T]) Remove(item T) {
	if at := item.place().at; at > 0 {
		heap.Remove((*asHeap[T])(q), at-1)
	}
}

// asHeap implements heap.Interface.
type asHeap[T Item[T]] []T

func (h asHeap[T]) Len() int           { return len(h) }
func (h asHeap[T]) Less(i, j int) bool { return h[i].Compare(h[j]) < 0 }
func (h asHeap[T]) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].place().at, h[j].place().at = i+1, j+1
}

// Push implements heap.Interface.
func (h *asHeap[T]) Push(x any) {
	*h = append(*h, x.(T))
	x.(T).place().at = len(*h)
}

// Pop implements heap.Interface.
func (h *asHeap[T]) Pop() any {
	last := len(*h) - 1
	item := (*h)[last]
	clear((*h)[last:])
	*h, item.place().at = (*h)[:last], 0
	return item
}
