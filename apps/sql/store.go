package sql

import (
	"bytes"
	"encoding/binary"
	"encoding/gob"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus"
	"ledgerd/consensus/view"
)

// A store keeps the pages on disk. One batch writes the changed pages together with their position.
// The keys in pebble:
//
//	p NUMBER    a page of the database; the number has 8 bytes, big-endian
//	state       a state
type store struct {
	db    *pebble.DB
	pages pageTree // as on disk
}

const stateKey = "state"

// A state is everything but the pages.
type state struct {
	Applied   consensus.LSN    // the log has been played up to here
	Anchor    consensus.LSN    // the last entry that was for this application
	LogDigest consensus.Digest // the log's digest at Anchor

	SchemaVersion version
	Histories     map[string]history
	Sums          map[string]*sum
}

func openStore(fs vfs.FS, dir string, fatal func(error)) (*store, error) {
	opts := view.PebbleOptions(fs, fatal)
	opts.CacheSize = 1 << 20 // the pages are read once, at the start
	db, err := pebble.Open(dir, opts)
	if err != nil {
		return nil, err
	}
	return &store{db: db, pages: pageTree{owner: new(owner)}}, nil
}

// read returns the stored state, and reads the pages.
func (s *store) read() (state, error) {
	var last state
	stored, closer, err := s.db.Get([]byte(stateKey))
	if errors.Is(err, pebble.ErrNotFound) {
		return last, nil
	}
	if err != nil {
		return last, err
	}
	if err := errors.Join(gob.NewDecoder(bytes.NewReader(stored)).Decode(&last), closer.Close()); err != nil {
		return last, err
	}
	pages, err := s.db.NewIter(&pebble.IterOptions{LowerBound: []byte("p"), UpperBound: []byte("q")})
	if err != nil {
		return last, err
	}
	for pages.First(); pages.Valid(); pages.Next() {
		if len(pages.Key()) != 9 || len(pages.Value()) != pageSize {
			return last, errors.Join(fmt.Errorf("%w: page %x", consensus.ErrCorrupt, pages.Key()), pages.Close())
		}
		s.pages.put(int64(binary.BigEndian.Uint64(pages.Key()[1:])), pages.Value())
	}
	s.pages = s.pages.snapshot()
	return last, pages.Close()
}

// write makes the pages and the state durable. After an error, the store cannot be used or closed.
func (s *store) write(pages pageTree, next state) (err error) {
	defer func() {
		if p := recover(); p != nil { // see logger
			err = fmt.Errorf("%w: %v", consensus.ErrFailed, p)
		}
	}()
	batch := s.db.NewBatch()
	defer batch.Close()
	err = differ(s.pages, pages, func(number int64, page []byte) error {
		key := binary.BigEndian.AppendUint64([]byte("p"), uint64(number))
		if page == nil {
			return batch.Delete(key, nil)
		}
		return batch.Set(key, page, nil)
	})
	var encoded bytes.Buffer
	err = errors.Join(err, gob.NewEncoder(&encoded).Encode(next))
	if err == nil {
		err = errors.Join(batch.Set([]byte(stateKey), encoded.Bytes(), nil), batch.Commit(pebble.Sync))
	}
	if err != nil {
		return fmt.Errorf("write tables: %w", err)
	}
	s.pages = pages
	return nil
}
