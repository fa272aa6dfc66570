package filter

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/ethereum/go-ethereum/rlp"
)

// A record is a filter in its file, whose name is the id. The file has the record's RLP, and then the
// SHA-256 of fileVersion, Options.History and this RLP. It is overwritten in place, so the end of a
// longer record may follow.
type record struct {
	Filter
	Client string // see jsonrpc.Caller.Client
}

const fileVersion = 1

func (t *Table) encode(r record) []byte {
	encoded, _ := rlp.EncodeToBytes(&r) // every field has an encoding
	sum := sha256.Sum256(slices.Concat([]byte{fileVersion}, t.opts.History[:], encoded))
	return append(encoded, sum[:]...)
}

// load adds the stored filters. It drops a file that it cannot use, because the client then makes a
// new filter.
func (t *Table) load() error {
	if t.opts.Dir == "" {
		return nil
	}
	files, err := os.ReadDir(t.opts.Dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	for _, file := range files {
		if err := t.loadFile(file.Name()); err != nil {
			t.opts.Logger.Warn("dropped a stored filter", "err", err)
			t.erase(file.Name())
		}
	}
	return err
}

func (t *Table) loadFile(id string) error {
	content, err := os.ReadFile(filepath.Join(t.opts.Dir, id))
	if err != nil {
		return err
	}
	var r record
	if rlp.Decode(bytes.NewReader(content), &r) != nil || !bytes.HasPrefix(content, t.encode(r)) {
		return errors.New("its file is damaged, or from before a recovery of the log")
	}
	return t.add(id, r)
}

// store writes a filter's file (invariant 3). On a full disk the filter goes on without one.
func (t *Table) store(k *kept) {
	if t.opts.Dir == "" {
		return
	}
	made := os.MkdirAll(t.opts.Dir, 0o700)
	f, err := os.OpenFile(filepath.Join(t.opts.Dir, k.id), os.O_WRONLY|os.O_CREATE, 0o600)
	if err == nil {
		_, err = f.Write(t.encode(k.record))
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		t.opts.Logger.Warn("a filter will not survive a restart", "err", errors.Join(made, err))
		t.erase(k.id)
	}
}

func (t *Table) erase(id string) {
	if t.opts.Dir != "" {
		_ = os.Remove(filepath.Join(t.opts.Dir, id)) // a file that stays expires after the next start
	}
}
