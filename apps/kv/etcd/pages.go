package etcd

import (
	"context"
	"runtime"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/pkg/v3/traceutil"
	"go.etcd.io/etcd/server/v3/storage/mvcc"

	"ledgerd/apps/kit/port"
)

const (
	// pageKeys is the number of keys that are read before their size is known and reserved.
	pageKeys = 16
	// pairBytes is the memory of a pair beside its key and value.
	pairBytes = 160
	// readTime is the deadline of a read in the store.
	readTime = time.Minute
)

// pageReaders returns the number of pages that may be read at a time.
func pageReaders() int { return min(runtime.GOMAXPROCS(0), 4) }

// A chargedKeys is the store as one call reads it: page by page, each reserved before the next.
type chargedKeys struct {
	mvcc.KV
	server      *server
	call        context.Context
	reservation *port.Reservation
	begin       time.Time
	// err is the first refusal. etcd takes a failed read for a false comparison, and goes on.
	err error
}

// withKeys calls read with the keys. The caller reserves again for the answer.
func (s *server) withKeys(ctx context.Context, read func(mvcc.KV) error) error {
	keys := &chargedKeys{KV: s.Keys(), server: s, call: ctx, reservation: s.clients.origin(ctx).reservation.Another(), begin: time.Now()}
	defer keys.reservation.Close()
	if err := read(keys); keys.err == nil {
		return err
	}
	return keys.err
}

// Read implements mvcc.KV.
func (k *chargedKeys) Read(mode mvcc.ReadTxMode, trace *traceutil.Trace) mvcc.TxnRead {
	return chargedRead{k.KV.Read(mode, trace), k}
}

type chargedRead struct {
	mvcc.TxnRead
	keys *chargedKeys
}

// Range implements mvcc.ReadView.
func (r chargedRead) Range(ctx context.Context, key, end []byte, o mvcc.RangeOptions) (all *mvcc.RangeResult, err error) {
	for limit := o.Limit; ; o.WithTotalCount = false {
		if o.Limit = pageKeys; limit > 0 {
			o.Limit = min(pageKeys, limit)
		}
		page, err := r.page(ctx, key, end, o)
		switch {
		case err != nil:
			return page, err
		case all == nil:
			all = page
		default:
			all.KVs = append(all.KVs, page.KVs...)
			all.Count = max(all.Count, len(all.KVs))
		}
		if n := int64(len(page.KVs)); n < pageKeys || n == limit {
			return all, nil
		}
		last := page.KVs[pageKeys-1].Key
		key, limit = append(last[:len(last):len(last)], 0), max(limit, 0)-pageKeys
	}
}

// page reads some keys and reserves for them. Without room it drops them, waits, and reads again.
func (r chargedRead) page(ctx context.Context, key, end []byte, o mvcc.RangeOptions) (*mvcc.RangeResult, error) {
	k := r.keys
	if k.err == nil && time.Since(k.begin) > readTime {
		k.err = context.DeadlineExceeded
	}
	if k.err != nil {
		return nil, k.err
	}
	if end != nil {
		k.server.paging <- struct{}{}
	}
	page, err := r.TxnRead.Range(k.call, key, end, o)
	if end != nil {
		<-k.server.paging
	}
	if err != nil {
		k.err = k.call.Err()
		return page, err
	}
	size := answerCopies * sizeOfPairs(page.KVs)
	if k.reservation.Reserve(size) == nil {
		return page, nil
	}
	if k.err = noMemory(k.reservation.Await(k.call, size)); k.err != nil {
		return nil, k.err
	}
	return r.TxnRead.Range(ctx, key, end, o)
}

func sizeOfPairs(pairs []*mvccpb.KeyValue) (size int) {
	for _, pair := range pairs {
		size += pairBytes/answerCopies + len(pair.Key) + len(pair.Value)
	}
	return size
}
