package home

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus/disk"
)

// Names of the files that `ledgerd card` and `ledgerd init` add to a home. The package comment
// describes them.
const (
	MemberCard = "member.card"
	AdminKey   = "admin.key"
	AccountKey = "account.key"
	TLSCert    = "tls.crt"
	TLSKey     = "tls.key"
	ClientCert = "client.crt"
	ClientKey  = "client.key"
	Bundle     = "network.crt"
)

// File returns the path of a file in the home.
func (h Home) File(name string) string { return filepath.Join(string(h), name) }

// EnsureKey is ReadKey, or NewKey if the file is missing.
func EnsureKey(path string) (ed25519.PrivateKey, error) {
	key, err := ReadKey(path)
	if errors.Is(err, fs.ErrNotExist) {
		return NewKey(path)
	}
	return key, err
}

// Next returns the directory with the keys of a rotation. A rotation is pending while the directory's
// NodeKey exists, so that file is made last and moved last.
func (h Home) Next() Home { return Home(h.File("next")) }

// NextKeys returns the keys of the pending rotation. Without one, it makes them, durably.
func (h Home) NextKeys() (node, votes ed25519.PrivateKey, err error) {
	next, open := h.Next(), EnsureKey
	if err := errors.Join(os.MkdirAll(string(next), 0o700), disk.SyncDir(vfs.Default, string(h))); err != nil {
		return nil, nil, fmt.Errorf("%w %s: %w", ErrCannotCreate, next, err)
	}
	if absent(next.NodeKey()) != nil {
		open = ReadKey // a new consensus key would replace the one that UseNextKeys has moved
	}
	if votes, err = open(next.ConsensusKey()); err == nil {
		node, err = open(next.NodeKey())
	}
	return node, votes, err
}

// UseNextKeys replaces the node's keys by the pending rotation's. The caller holds the home's
// lock. After a crash the rotation is complete or still pending, and another call completes it.
func (h Home) UseNextKeys() error {
	for _, file := range []func(Home) string{Home.ConsensusKey, Home.NodeKey} {
		if err := os.Rename(file(h.Next()), file(h)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		if err := errors.Join(disk.SyncDir(vfs.Default, string(h)), disk.SyncDir(vfs.Default, string(h.Next()))); err != nil {
			return err
		}
	}
	return nil
}
