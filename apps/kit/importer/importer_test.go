package importer

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
)

// A list is an application whose state is the imported items.
type list struct {
	slots map[uint32][]byte
	items [][]byte
	quota int64
}

func newList() *list { return &list{slots: make(map[uint32][]byte), quota: 1 << 30} }

func (l *list) Slot(n uint32) []byte { return l.slots[n] }

func (l *list) SetSlot(n uint32, value []byte) {
	if l.slots[n] = value; value == nil {
		delete(l.slots, n)
	}
}

func (l *list) Vacant(int64) error {
	if l.items != nil {
		return ErrUsed
	}
	return nil
}

func (l *list) Install(items Items, _ int64) error {
	if err := items(func([]byte) error { return nil }); err != nil {
		return err
	}
	return items(func(item []byte) error { l.items = append(l.items, item); return nil })
}

func (l *list) play(command []byte) (Progress, error) {
	b := apps.Batch{Commands: make([]apps.Command, 1)}
	b.SetMeters(l.quota)
	r := Apply(l, apps.Command{Payload: command, Meter: b.Commands[0].Meter})
	return r.Progress, r.Err
}

func send(t *testing.T, items [][]byte, propose func([]byte) (Progress, error)) error {
	s, err := NewSpool()
	require.NoError(t, err)
	defer s.Close()
	for _, item := range items {
		require.NoError(t, s.Add(item))
	}
	_, err = s.Send(propose)
	return err
}

// threeParts has a length and an item across the ends of parts.
var threeParts = [][]byte{bytes.Repeat([]byte{1}, partBytes-4), bytes.Repeat([]byte{2}, partBytes+7), {3}}

// TestCut checks invariants 2 and 3, with a cut before each command.
func TestCut(t *testing.T) {
	for cut := range 5 {
		for _, next := range [][][]byte{threeParts, {{4}}} {
			l, left := newList(), cut
			require.Error(t, send(t, threeParts, func(command []byte) (Progress, error) {
				if left--; left < 0 {
					return Progress{}, errors.New("cut")
				}
				return l.play(command)
			}))
			require.Empty(t, l.items)
			for range 2 {
				require.NoError(t, send(t, next, func(command []byte) (Progress, error) {
					l.play(command)
					return l.play(command)
				}))
				require.Equal(t, next, l.items)
				require.Len(t, l.slots, 1)
				require.ErrorIs(t, send(t, [][]byte{{5}}, l.play), ErrUsed)
			}
		}
	}
}

// TestRefusals: a refused import leaves neither items nor parts.
func TestRefusals(t *testing.T) {
	for want, disturb := range map[string]func(l *list, part []byte){
		"checksum":  func(_ *list, part []byte) { part[len(part)-1]++ },
		"not empty": func(l *list, _ []byte) { l.items = [][]byte{} },
		"replaced":  func(l *list, _ []byte) { l.play(encode(header{Kind: kindBegin, Number: 1})) },
	} {
		l := newList()
		require.ErrorContains(t, send(t, threeParts, func(command []byte) (Progress, error) {
			if command[1] == kindPart {
				disturb(l, command)
			}
			return l.play(command)
		}), want)
		require.Empty(t, l.items)
		require.Len(t, l.slots, 1)
	}
	small := newList()
	small.quota = partBytes
	require.ErrorIs(t, send(t, threeParts, small.play), apps.ErrQuota)
}

// FuzzStream: a lying member may send any command, and any stream with its checksum.
func FuzzStream(f *testing.F) {
	for _, seed := range []string{"", "\x00", "\x01a", "\x02a", "\x80", "\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, stream []byte) {
		l, sum := newList(), sha256.Sum256(stream)
		l.play(stream)
		l.play(encode(header{Kind: kindBegin, Sum: sum, Number: int64(len(stream))}))
		l.play(append(encode(header{Kind: kindPart, Sum: sum}), stream...))
		at, err := l.play(encode(header{Kind: kindInstall, Sum: sum}))
		require.Equal(t, err == nil, at.Installed)
		require.Equal(t, err == nil, l.items != nil)
	})
}

// TestRestrictedNode: an import sets users and ACLs, so its node must be allowed to administer.
func TestRestrictedNode(t *testing.T) {
	require.ErrorIs(t, Apply(nil, apps.Command{Restricted: true}).Err, access.ErrDenied)
}
