package chain

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sort"

	"github.com/ethereum/go-ethereum/core/types"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// ErrUnknownBlock means that a client asks for a block that this node does not have.
var ErrUnknownBlock = errors.New("unknown block")

// A Snapshot is all tables at one position of the log. Only one goroutine may use it.
type Snapshot struct {
	chain *Chain
	lsn   consensus.LSN // the last entry that the snapshot shows
	at    *types.Header // the newest block that the snapshot shows; nil: choose has not been called
	// choose is called when a table is read for the first time, so that other statements neither
	// wait for the ledger nor fail with it.
	choose      func(context.Context) (*types.Header, error)
	readers     map[string]apps.TableReader // of the applications that were read
	wholeBlocks bool                        // the snapshot does not show the open block
	moment      Moment                      // nil: not read yet
	headers     headerRun
	grouped     int64 // bytes; see View.Grouping
}

// Received returns a snapshot with all entries that this node has. Reading a table waits until the
// application has applied these entries.
func (c *Chain) Received(ctx context.Context) (*Snapshot, error) {
	tail, err := c.Log.Tail(ctx, consensus.Fast)
	if err != nil {
		return nil, err
	}
	s := &Snapshot{chain: c, lsn: tail - 1, readers: make(map[string]apps.TableReader)}
	s.choose = s.lastBlock
	return s, nil
}

// Published returns a snapshot with the newest block that this node has published. Reading the
// chain waits for nothing.
func (c *Chain) Published(ctx context.Context) (*Snapshot, error) {
	var head *types.Header
	if c.Ledger != nil {
		head = c.Ledger.CurrentHeader() // before the tail, which then includes the block's entry
	}
	s, err := c.Received(ctx)
	if err == nil {
		s.at = head
	}
	return s, err
}

// AtBlock returns a snapshot whose chain ends with a block. If the block is unknown, reading a table
// returns ErrUnknownBlock.
func (c *Chain) AtBlock(ctx context.Context, number uint64) (*Snapshot, error) {
	s, err := c.Received(ctx)
	if err != nil {
		return nil, err
	}
	s.wholeBlocks = true
	s.choose = func(context.Context) (*types.Header, error) {
		if h := c.Ledger.HeaderByNumber(number); h != nil {
			return h, nil
		}
		return nil, fmt.Errorf("%w %d; the newest one is %d", ErrUnknownBlock, number, c.Ledger.CurrentHeader().Number)
	}
	return s, nil
}

// lastBlock returns the last block that the log up to s.lsn has made.
func (s *Snapshot) lastBlock(ctx context.Context) (*types.Header, error) {
	ledger := s.chain.Ledger
	if err := ledger.Wait(ctx, s.lsn); err != nil {
		return nil, err
	}
	head := ledger.CurrentHeader()
	if at, _, ok := ledger.Position(head); !ok || at <= s.lsn {
		return head, nil
	}
	later := sort.Search(int(head.Number.Uint64()), func(n int) bool {
		h := ledger.HeaderByNumber(uint64(n) + 1)
		if h == nil {
			return false // before the snapshot that this node began with
		}
		at, _, ok := ledger.Position(h)
		return ok && at > s.lsn
	})
	return ledger.HeaderByNumber(uint64(later)), nil
}

// header returns the newest block of the snapshot.
func (s *Snapshot) header(ctx context.Context) (_ *types.Header, err error) {
	if s.at == nil {
		s.at, err = s.choose(ctx)
	}
	return s.at, err
}

// state returns the chain at the snapshot's position. It follows header.
func (s *Snapshot) state(ctx context.Context) (_ Moment, err error) {
	if s.moment == nil {
		lsn := s.lsn
		if s.wholeBlocks {
			lsn = 0
		}
		s.moment, err = s.chain.Ledger.MomentAt(ctx, s.at, lsn)
	}
	return s.moment, err
}

// ReadApplications opens the tables of some applications at the snapshot's position. The error is
// apps.ErrPassed if the tables have changed since. A new snapshot may then succeed.
func (s *Snapshot) ReadApplications(ctx context.Context, names []string) error {
	return s.open(names, func(app Application) (apps.TableReader, error) {
		lsn, err := s.position(ctx)
		if err != nil {
			return nil, err
		}
		return app.TablesAt(ctx, lsn)
	})
}

// ReadNewestApplications is ReadApplications for a client that cannot begin again. The snapshot
// opens and keeps each application's newest tables.
func (s *Snapshot) ReadNewestApplications(ctx context.Context, names []string) error {
	return s.open(names, func(app Application) (apps.TableReader, error) { return app.TablesSince(ctx, s.lsn) })
}

func (s *Snapshot) open(names []string, read func(Application) (apps.TableReader, error)) error {
	for _, app := range s.chain.Applications() {
		if s.readers[app.Name()] != nil || !slices.Contains(names, app.Name()) {
			continue
		}
		r, err := read(app)
		if err != nil {
			return err
		}
		s.readers[app.Name()] = r
	}
	return nil
}

// position returns the last LSN that fits the snapshot's block. The block of Published may precede
// blocks that the node had received and not yet executed.
func (s *Snapshot) position(ctx context.Context) (consensus.LSN, error) {
	if s.at == nil {
		return s.lsn, nil
	}
	ledger := s.chain.Ledger
	if err := ledger.Wait(ctx, s.lsn); err != nil {
		return 0, err
	}
	if next := ledger.HeaderByNumber(s.at.Number.Uint64() + 1); next != nil {
		if lsn, _, ok := ledger.Position(next); ok {
			return min(s.lsn, lsn-1), nil
		}
	}
	return s.lsn, nil
}

// Release frees the applications' tables. Close or reset the reading statements first.
func (s *Snapshot) Release() {
	for name, r := range s.readers {
		r.Release()
		delete(s.readers, name)
	}
}
