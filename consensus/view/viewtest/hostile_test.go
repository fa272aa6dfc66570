package viewtest

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus/view"
	"ledgerd/consensus/view/viewdb"
	"ledgerd/consensus/view/viewmem"
	"ledgerd/test/testenv"
)

// planted is an application that stores the length of each command, with a bug.
type planted struct {
	*viewdb.DB
	bug func(*viewdb.Tx, view.Command)
}

func (p planted) Apply(_ context.Context, b view.Batch) ([]any, error) {
	return make([]any, len(b.Commands)), p.Update(b, func(tx *viewdb.Tx) {
		for _, c := range b.Commands {
			_ = tx.Run(c.Meter, len(c.Payload), func() { tx.Set("length", fmt.Append(nil, len(c.Payload))) })
			p.bug(tx, c)
		}
	})
}

func withBug(bug func(tx *viewdb.Tx, c view.Command)) view.AppKind {
	return view.AppKind{Open: func(env view.AppEnv) (view.App, error) {
		db, err := viewdb.Open(env.Dir, viewdb.Options{FS: env.FS})
		return planted{db, bug}, err
	}}
}

// uncounted hides the size of its state.
type uncounted struct{ view.App }

func (uncounted) Size() int64         { return 0 }
func (uncounted) DefaultQuota() int64 { return 1 << 20 }

// forgetful does not save the number of its commands.
type forgetful struct{ commands int }

func (f *forgetful) Apply(view.Command) any { f.commands++; return f.commands }
func (f *forgetful) Save(io.Writer) error   { return nil }
func (f *forgetful) Load(io.Reader) error   { return nil }

// picky accepts commands that it cannot load.
type picky struct{ Longest int }

func (p *picky) Apply(c view.Command) any { p.Longest = max(p.Longest, len(c.Payload)); return nil }
func (p *picky) Save(w io.Writer) error   { return json.NewEncoder(w).Encode(p) }
func (p *picky) Load(r io.Reader) error {
	if err := json.NewDecoder(r).Decode(p); err != nil || p.Longest < 100_000 {
		return err
	}
	return errors.New("too long")
}

var sink []byte

// TestHostileClientFindsPlantedBugs: the client knows only an honest command of three bytes.
func TestHostileClientFindsPlantedBugs(t *testing.T) {
	testenv.NotShort(t)
	onLong := func(bug func(tx *viewdb.Tx, c view.Command)) view.AppKind {
		return withBug(func(tx *viewdb.Tx, c view.Command) {
			if len(c.Payload) > 600_000 {
				bug(tx, c)
			}
		})
	}
	hoard := withBug(func(tx *viewdb.Tx, c view.Command) {
		if c.Meter.Charge(0, 4<<20) == nil && c.Entry.LSN <= 15 {
			tx.Set(fmt.Sprint(c.Entry.LSN), make([]byte, 1<<20))
		}
	})
	for want, kind := range map[string]view.AppKind{
		"":                  withBug(func(*viewdb.Tx, view.Command) {}),
		"stops: panic":      onLong(func(*viewdb.Tx, view.Command) { panic("broken") }),
		"allocated bytes":   onLong(func(*viewdb.Tx, view.Command) { sink = make([]byte, 200<<20) }),
		"exceeds its quota": hoard,
		"of CPU time": onLong(func(*viewdb.Tx, view.Command) {
			for begin := threadTime(); threadTime()-begin < slackTime*5/2 && begin > 0; {
				sha256.Sum256(nil)
			}
		}),
		"uncounted growth": {Open: func(env view.AppEnv) (view.App, error) {
			app, err := hoard.Open(env)
			return uncounted{app}, err
		}},
		"replica differs at": withBug(func(tx *viewdb.Tx, c view.Command) { tx.Meta = fmt.Append(nil, c.Awaited) }),
		"replica differs":    viewmem.Kind(view.AppKind{}, func(view.AppEnv) *forgetful { return new(forgetful) }, nil),
		"does not restore":   viewmem.Kind(view.AppKind{}, func(view.AppEnv) *picky { return new(picky) }, nil),
	} {
		t.Run(cmp.Or(want, "no bug"), func(t *testing.T) {
			h := Harness{New: InMemory(kind), Records: 1, Payload: func(int) []byte { return []byte("tea") }}
			a := h.newAttack(t, 0, new(record))
			a.entries = 60 // in all tiers
			a.timed = want == "of CPU time"
			if err := a.run(); want == "" {
				require.NoError(t, err)
			} else {
				require.ErrorContains(t, err, want)
			}
		})
	}
}
