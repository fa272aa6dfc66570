package fork

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"

	"github.com/ethereum/go-ethereum/common"
	"github.com/ethereum/go-ethereum/core/types"
	"github.com/ethereum/go-ethereum/ethdb"
	"github.com/ethereum/go-ethereum/ethdb/pebble"
	"github.com/ethereum/go-ethereum/rlp"
)

// A Store keeps what was read from other chains. The keys begin with the hash of the last block that
// is read:
//
//	hash 'u'                       ─► address of the upstream
//	hash 'i'                       ─► chain id, a uvarint
//	hash 'h' hash of a block       ─► RLP of its header
//	hash 'a' address               ─► RLP of Account
//	hash 's' address, slot         ─► value, 32 bytes
//	hash 'c' hash of a code        ─► code
//
// Its methods may be called concurrently. It makes its directory with the first fork.
type Store struct {
	dir    string
	opts   Options
	logger *slog.Logger
	ctx    context.Context // of the requests for the state, which have none of their own
	stop   context.CancelFunc
	dirty  atomic.Bool // something was stored since the last Sync

	mu struct {
		sync.Mutex
		db     ethdb.KeyValueStore // nil: not open yet
		chains map[common.Hash]*Chain
	}
}

// NewStore returns a store in a directory.
func NewStore(dir string, opts Options, logger *slog.Logger) *Store {
	logger = cmp.Or(logger, slog.New(slog.DiscardHandler))
	s := &Store{dir: dir, opts: opts, logger: logger}
	s.ctx, s.stop = context.WithCancel(context.Background())
	s.mu.chains = make(map[common.Hash]*Chain)
	return s
}

// Interrupt ends the requests for the state, and makes later ones fail.
func (s *Store) Interrupt() { s.stop() }

// Close closes the store. The chains must not be used any more.
func (s *Store) Close() error {
	s.stop()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range s.mu.chains {
		c.disconnect()
	}
	if s.mu.db == nil {
		return nil
	}
	err := s.mu.db.Close()
	s.mu.db = nil
	return err
}

// Sync makes everything that was read durable.
func (s *Store) Sync() error {
	if !s.dirty.Swap(false) {
		return nil
	}
	s.mu.Lock()
	db := s.mu.db
	s.mu.Unlock()
	if db == nil {
		return nil
	}
	if err := db.SyncKeyValue(); err != nil {
		return fmt.Errorf("fork: sync: %w", err)
	}
	return nil
}

// Dial returns the chain behind a URL up to a block; nil: up to its newest one. The error is
// ErrUpstream, unless the chain has no such block.
func (s *Store) Dial(ctx context.Context, url string, number *uint64) (*Chain, error) {
	up, err := dial(ctx, url, s.opts)
	if err != nil {
		return nil, err
	}
	c, err := s.open(ctx, up, url, number)
	if err != nil {
		up.close()
		return nil, err
	}
	c.connect(up)
	c.dialled.Store(&url)
	return c, nil
}

func (s *Store) open(ctx context.Context, up *upstream, url string, number *uint64) (*Chain, error) {
	id, err := up.chainID(ctx)
	if err != nil {
		return nil, err
	}
	head, err := up.header(ctx, number)
	if err != nil {
		return nil, err
	}
	c, err := s.chain(head.Hash(), head)
	if err != nil {
		return nil, err
	}
	return c, errors.Join(c.put('u', []byte(url)), c.put('i', binary.AppendUvarint(nil, id)))
}

// At returns the chain up to a block, which an earlier Dial has returned, perhaps before a restart.
// Without that, the chain has no upstream.
func (s *Store) At(head *types.Header) (*Chain, error) { return s.chain(head.Hash(), head) }

func (s *Store) chain(hash common.Hash, head *types.Header) (*Chain, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if c := s.mu.chains[hash]; c != nil {
		return c, nil
	}
	if s.mu.db == nil {
		db, err := pebble.New(filepath.Clean(s.dir), 16, 16, "", false)
		if err != nil {
			return nil, fmt.Errorf("fork: open %s: %w", s.dir, err)
		}
		s.mu.db = db
	}
	c := newChain(s, s.mu.db, hash, head)
	s.mu.chains[hash] = c
	return c, nil
}

func (c *Chain) key(kind byte, parts ...[]byte) []byte {
	key := append(append(make([]byte, 0, 96), c.hash[:]...), kind)
	for _, p := range parts {
		key = append(key, p...)
	}
	return key
}

func (c *Chain) put(kind byte, value []byte, parts ...[]byte) error {
	if err := c.db.Put(c.key(kind, parts...), value); err != nil {
		return fmt.Errorf("fork: store: %w", err)
	}
	c.store.dirty.Store(true)
	return nil
}

// get returns nil if there is no such key.
func (c *Chain) get(kind byte, parts ...[]byte) []byte {
	value, err := c.db.Get(c.key(kind, parts...))
	if err != nil {
		return nil // asked again
	}
	return value
}

func (c *Chain) keepHeader(h *types.Header) error {
	text, err := rlp.EncodeToBytes(h)
	if err != nil {
		return err
	}
	hash := h.Hash()
	return c.put('h', text, hash[:])
}
