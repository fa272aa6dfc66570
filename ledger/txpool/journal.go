package txpool

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/wait"
	"ledgerd/vm"
)

const (
	journalName = "pool.journal"
	// syncDelay is the time after which the journal syncs a record for which nobody waits.
	syncDelay = 100 * time.Millisecond
	// minRewrite is the size in bytes below which the journal is not rewritten.
	minRewrite = 8 << 20
)

// A journal stores this node's own transactions and votes. The pool notes records under its lock.
// Callers of Write append all noted records at once, and one goroutine syncs them. That goroutine
// also rewrites the file when it is twice as large as its content.
type journal struct {
	pool  *Pool
	path  string
	noted chan struct{} // has a token if records wait for a sync
	urged chan struct{} // has a token if a caller of Flush waits
	stop  context.CancelFunc
	ended chan struct{}

	// mu is held during writes, but not during the sync of an appended record. It is locked before
	// Pool.mu.
	mu struct {
		sync.Mutex
		file          vfs.File
		salt          salt
		size, durable int64         // bytes
		next          chan struct{} // closed after the next sync; nil: nobody waits
		err           error         // ends all writing
		records       []record      // reused
		buffer        []byte        // reused
	}
}

const (
	recordAccepted byte = 1 + iota
	recordGone
	recordVote
)

// A record is an event for the journal; see journalfile.go.
type record struct {
	kind  byte
	entry *entry      // if accepted
	hash  common.Hash // otherwise
	stamp uint64
}

func (r record) appendTo(b []byte) []byte {
	if b = append(b, r.kind); r.kind != recordGone {
		b = binary.BigEndian.AppendUint64(b, r.stamp)
	}
	if r.kind == recordAccepted {
		return append(append(b, r.entry.from[:]...), r.entry.encoding()...)
	}
	return append(b, r.hash[:]...)
}

// acceptedBytes is the size of a record without its transaction.
const acceptedBytes = 1 + 8 + common.AddressLength

// decodeRecord is the inverse of appendTo.
func decodeRecord(b []byte) (r record, err error) {
	switch r.kind = b[0]; {
	case r.kind == recordGone && len(b) == 1+common.HashLength:
		r.hash = common.Hash(b[1:])
	case r.kind == recordVote && len(b) == 9+common.HashLength:
		r.stamp, r.hash = binary.BigEndian.Uint64(b[1:]), common.Hash(b[9:])
	case r.kind == recordAccepted && len(b) > acceptedBytes:
		tx, err := vm.DecodeTransaction(b[acceptedBytes:])
		if err != nil {
			return r, err
		}
		r.stamp = binary.BigEndian.Uint64(b[1:])
		r.entry = &entry{tx: tx, hash: tx.Hash(), from: common.Address(b[9:acceptedBytes]), nonce: tx.Nonce(), gas: tx.Gas(), size: int(tx.Size())}
		r.entry.huge = r.entry.cost.SetFromBig(tx.Cost())
	default:
		return r, fmt.Errorf("kind %d with %d bytes", r.kind, len(b))
	}
	return r, nil
}

// note queues a record for the journal. The caller holds mu.
func (p *Pool) note(r record) {
	if p.journal == nil {
		return
	}
	if p.mu.noted = append(p.mu.noted, r); len(p.mu.noted) == 1 {
		wait.Notify(p.journal.noted)
	}
}

// Write appends the transactions accepted so far to the journal. They then survive the end of the
// process, and 100 ms later a power failure. Without a journal Write does nothing. A failure of the
// disk is a consensus.ErrFailed, and ends the process through Options.Fatal.
func (p *Pool) Write() error {
	j := p.journal
	if j == nil {
		return nil
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.write()
}

// Flush is Write, and returns after a sync. Concurrent callers share one. It also returns with
// ctx's error.
func (p *Pool) Flush(ctx context.Context) error {
	j := p.journal
	if j == nil {
		return nil
	}
	j.mu.Lock()
	if j.mu.next == nil {
		j.mu.next = make(chan struct{})
	}
	next := j.mu.next
	j.mu.Unlock()
	wait.Notify(j.urged)
	select {
	case <-next:
	case <-j.ended:
	case <-ctx.Done():
		return ctx.Err()
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.mu.err == nil && j.mu.next == next {
		return errClosed
	}
	return j.mu.err
}

// write appends the noted records, except for transactions that have left the pool meanwhile. The
// caller holds mu.
func (j *journal) write() error {
	if j.mu.err != nil {
		return j.mu.err
	}
	p := j.pool
	p.mu.Lock()
	records := slices.DeleteFunc(p.mu.noted, func(r record) bool { return r.entry != nil && p.mu.all[r.entry.hash] != r.entry })
	p.mu.noted = j.mu.records
	for i, r := range records {
		if r.entry != nil {
			records[i].stamp = r.entry.stamp
		}
	}
	p.mu.Unlock()
	b := j.mu.buffer[:0]
	for _, r := range records {
		b = j.mu.salt.appendFrame(b, r, j.mu.durable)
	}
	clear(records)
	if j.mu.records = records[:0]; cap(b) <= chunkBytes {
		j.mu.buffer = b
	}
	if len(b) == 0 {
		return nil
	}
	j.mu.size += int64(len(b))
	_, err := j.mu.file.Write(b)
	return j.fail(err)
}

// fail ends all writing after an error, and returns the error. There is no retry, because the kernel
// may regard a page as clean after a failed sync. The caller holds mu.
func (j *journal) fail(err error) error {
	if err != nil && j.mu.err == nil {
		j.mu.err = fmt.Errorf("journal of the pool, %s: %w: %w", j.path, consensus.ErrFailed, err)
		j.pool.opts.Fatal(j.mu.err)
	}
	return j.mu.err
}

// run syncs the journal until ctx ends.
func (j *journal) run(ctx context.Context) {
	defer close(j.ended)
	for {
		select {
		case <-j.urged:
		case <-j.noted:
			wait.Backoff(ctx, j.urged, new(syncDelay), syncDelay)
		case <-ctx.Done():
			return
		}
		j.sync()
	}
}

// sync makes the noted records durable, and wakes the callers of Flush.
func (j *journal) sync() {
	j.mu.Lock()
	defer j.mu.Unlock()
	if next := j.mu.next; next != nil {
		j.mu.next = nil
		defer close(next)
	}
	if j.write() != nil || j.mu.durable == j.mu.size {
		return
	}
	if j.mu.size > max(minRewrite, 2*j.pool.journalBytes()) {
		_ = j.fail(j.rewrite()) // Write and Flush return it
		return
	}
	size, file := j.mu.size, j.mu.file
	j.mu.Unlock()
	err := file.SyncData()
	j.mu.Lock()
	if j.fail(err) == nil {
		j.mu.durable = size
	}
}

// journalBytes returns the size of the own transactions in a new file.
func (p *Pool) journalBytes() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return int64(p.mu.own.bytes) + int64(p.mu.own.count)*(frameBytes+acceptedBytes)
}

// records returns the records of a new file, which replace the noted ones.
func (p *Pool) records() (all []record) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.noted = nil
	for _, v := range p.ownVotes() {
		all = append(all, record{kind: recordVote, hash: v.Hash, stamp: v.Stamp})
	}
	for _, s := range p.mu.senders {
		for _, e := range s.list {
			if e.own() {
				all = append(all, record{kind: recordAccepted, entry: e, stamp: e.stamp})
			}
		}
	}
	return all
}

// rewrite replaces the file by a synced one with the pool's content. A crash leaves the old or the
// new file. The caller holds mu.
func (j *journal) rewrite() error {
	opts := &j.pool.opts
	file, err := opts.FS.Create(j.path+".new", vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	b, salt := newHeader()
	size := int64(0)
	drain := func() {
		if size += int64(len(b)); err == nil {
			_, err = file.Write(b)
		}
		b = b[:0]
	}
	for _, r := range j.pool.records() {
		if b = salt.appendFrame(b, r, size+int64(len(b))); len(b) >= chunkBytes {
			drain()
		}
	}
	if drain(); err == nil {
		err = file.Sync()
	}
	if err == nil {
		err = opts.FS.Rename(j.path+".new", j.path)
	}
	if err == nil {
		err = disk.SyncDir(opts.FS, opts.Dir)
	}
	if err != nil {
		return errors.Join(err, file.Close())
	}
	if j.mu.file != nil {
		j.mu.file.Close()
	}
	j.mu.file, j.mu.salt, j.mu.size, j.mu.durable = file, salt, size, size
	return nil
}

// close leaves a file with only the waiting transactions.
func (j *journal) close() error {
	j.stop()
	<-j.ended
	j.mu.Lock()
	defer j.mu.Unlock()
	if errors.Is(j.mu.err, errClosed) {
		return nil
	}
	if j.mu.err == nil && j.fail(j.rewrite()) == nil {
		j.mu.err = errClosed
		return j.mu.file.Close()
	}
	return j.mu.err
}

// openJournal fills a new pool from its journal, and begins a new file.
func (p *Pool) openJournal() error {
	j := &journal{
		pool: p, path: p.opts.FS.PathJoin(p.opts.Dir, journalName),
		noted: make(chan struct{}, 1), urged: make(chan struct{}, 1), ended: make(chan struct{}),
	}
	records, err := j.read()
	if errors.Is(err, consensus.ErrCorrupt) {
		err = fmt.Errorf("%w. Remove the file to start without its transactions; the other nodes have most of them", err)
	}
	if err == nil {
		err = p.restore(records)
	}
	if err == nil {
		err = j.rewrite()
	}
	if err != nil {
		return fmt.Errorf("journal of the pool, %s: %w", j.path, err)
	}
	ctx, stop := context.WithCancel(context.Background())
	p.journal, j.stop = j, stop
	go j.run(ctx)
	return nil
}

// read returns the records of the file.
func (j *journal) read() ([]record, error) {
	f, err := j.pool.opts.FS.Open(j.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	file, err := io.ReadAll(f)
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, err
	}
	raws, cut, err := parseJournal(file)
	if err != nil {
		return nil, err
	}
	if cut > 0 {
		j.pool.opts.Logger.Warn("the journal of the pool ends with an incomplete record, as after a crash; continuing without it", "file", j.path, "bytes", cut)
	}
	records := make([]record, len(raws))
	for i, raw := range raws {
		if records[i], err = decodeRecord(raw); err != nil {
			return nil, fmt.Errorf("%w: record %d: %v", consensus.ErrCorrupt, i, err)
		}
	}
	return records, nil
}

// restore puts the transactions of a journal into the pool, unless their nonces are used. It checks
// neither limits nor funds: the transactions are promised, and the head may be older than the head
// that admitted them.
func (p *Pool) restore(records []record) error {
	if len(records) == 0 {
		return nil
	}
	waiting := make(map[common.Hash]*entry)
	for _, r := range records {
		switch r.kind {
		case recordAccepted:
			r.entry.stamp, waiting[r.entry.hash] = r.stamp, r.entry
		case recordGone:
			delete(waiting, r.hash)
		}
	}
	var addresses []common.Address
	entries := make(map[common.Address][]*entry)
	for _, r := range records {
		if e := r.entry; e != nil && waiting[e.hash] == e {
			if entries[e.from] == nil {
				addresses = append(addresses, e.from)
			}
			entries[e.from] = append(entries[e.from], e)
		}
	}
	accounts, err := p.readAccounts(addresses...)
	if err != nil {
		return err
	}
	var txs []*types.Transaction
	p.mu.Lock()
	for i, address := range addresses {
		s := &sender{address: address, nonce: accounts[i].nonce, account: accounts[i], fresh: true}
		list := entries[address]
		slices.Reverse(list) // the last one for a nonce counts
		slices.SortStableFunc(list, func(a, b *entry) int { return cmp.Compare(a.nonce, b.nonce) })
		for _, e := range list {
			if e.nonce >= s.nonce && s.pooled(e.nonce) == nil {
				e.added, txs = p.opts.Now(), append(txs, e.tx)
				s.insert(e)
				p.accept(s, e, &p.mu.own)
			}
		}
	}
	for _, r := range records {
		if r.kind == recordVote {
			p.tally(self, vote{r.hash, r.stamp})
		}
	}
	p.mu.Unlock()
	if p.restored = len(txs) > 0; p.restored {
		vm.RecoverSenders(p.signer, txs)
		p.opts.Logger.Info("transactions restored from the journal", "transactions", len(txs))
	}
	return nil
}
