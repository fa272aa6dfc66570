package apptest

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

	"ledgerd/apps"
	"ledgerd/apps/kit/diskstate"
	"ledgerd/apps/kit/memstate"
	"ledgerd/test/testenv"
)

// planted is an application that stores the length of each command, with a bug.
type planted struct {
	*diskstate.DB
	bug func(*diskstate.Tx, apps.Command)
}

func (p planted) Apply(_ context.Context, b apps.Batch) ([]any, error) {
	return make([]any, len(b.Commands)), p.Update(b, func(tx *diskstate.Tx) {
		for _, c := range b.Commands {
			_ = tx.Run(c.Meter, len(c.Payload), func() { tx.Set("length", fmt.Append(nil, len(c.Payload))) })
			p.bug(tx, c)
		}
	})
}

func withBug(bug func(tx *diskstate.Tx, c apps.Command)) apps.Kind {
	return apps.Kind{Open: func(env apps.Env) (apps.App, error) {
		db, err := diskstate.Open(env.Dir, diskstate.Options{FS: env.FS})
		return planted{db, bug}, err
	}}
}

// uncounted hides the size of its state.
type uncounted struct{ apps.App }

func (uncounted) Size() int64         { return 0 }
func (uncounted) DefaultQuota() int64 { return 1 << 20 }

// forgetful does not save the number of its commands.
type forgetful struct{ commands int }

func (f *forgetful) Apply(apps.Command) any { f.commands++; return f.commands }
func (f *forgetful) Save(io.Writer) error   { return nil }
func (f *forgetful) Load(io.Reader) error   { return nil }

// picky accepts commands that it cannot load.
type picky struct{ Longest int }

func (p *picky) Apply(c apps.Command) any { p.Longest = max(p.Longest, len(c.Payload)); return nil }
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
	onLong := func(bug func(tx *diskstate.Tx, c apps.Command)) apps.Kind {
		return withBug(func(tx *diskstate.Tx, c apps.Command) {
			if len(c.Payload) > 600_000 {
				bug(tx, c)
			}
		})
	}
	hoard := withBug(func(tx *diskstate.Tx, c apps.Command) {
		if c.Meter.Charge(0, 4<<20) == nil && c.Entry.LSN <= 15 {
			tx.Set(fmt.Sprint(c.Entry.LSN), make([]byte, 1<<20))
		}
	})
	for want, kind := range map[string]apps.Kind{
		"":                  withBug(func(*diskstate.Tx, apps.Command) {}),
		"stops: panic":      onLong(func(*diskstate.Tx, apps.Command) { panic("broken") }),
		"allocated bytes":   onLong(func(*diskstate.Tx, apps.Command) { sink = make([]byte, 200<<20) }),
		"exceeds its quota": hoard,
		"of CPU time": onLong(func(*diskstate.Tx, apps.Command) {
			for begin := threadTime(); threadTime()-begin < slackTime*5/2 && begin > 0; {
				sha256.Sum256(nil)
			}
		}),
		"uncounted growth": {Open: func(env apps.Env) (apps.App, error) {
			app, err := hoard.Open(env)
			return uncounted{app}, err
		}},
		"replica differs at": withBug(func(tx *diskstate.Tx, c apps.Command) { tx.Meta = fmt.Append(nil, c.Awaited) }),
		"replica differs":    memstate.Kind(apps.Kind{}, func(apps.Env) *forgetful { return new(forgetful) }, nil),
		"does not restore":   memstate.Kind(apps.Kind{}, func(apps.Env) *picky { return new(picky) }, nil),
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
