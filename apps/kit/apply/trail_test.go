package apply_test

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/counter"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/access/accesstest"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// A guarded log has the application access with some rules.
type guarded struct {
	*apptest.Log
	rules uint32
}

func (l guarded) Segments() []consensus.Segment {
	spec := consensus.Spec{Apps: map[string][]byte{access.App: nil, counter.App: nil}, Rules: map[string]uint32{access.App: l.rules}}
	return []consensus.Segment{{Epoch: 1, Base: 1, Spec: spec}}
}

// A diary is an apply.Trail that notes its calls.
type diary struct {
	through consensus.LSN
	lines   []string
}

func (d *diary) Resume() (consensus.LSN, bool) { return d.through, d.through > 0 }
func (*diary) Follow(func() consensus.LSN)     {}

func (d *diary) LeaveGap(through consensus.LSN) {
	if through > d.through {
		d.lines = append(d.lines, fmt.Sprint("gap to ", through))
	}
}

func (d *diary) Record(commands []apps.Command, results []any) int {
	for _, c := range commands {
		d.lines = append(d.lines, fmt.Sprintf("%d %s %d", c.Entry.LSN, c.Client, len(results)))
	}
	return 0
}

func TestTrail(t *testing.T) {
	log, clients := newLog(), accesstest.New(t)
	clients.Token("alice", "counter:write")
	alice := access.WithClient(testenv.Context(t), clients.Named("alice"))
	empty := func() apps.App {
		app, err := counter.Open(vfs.NewMem(), "c", nil)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, app.Close()) })
		return app
	}
	// write starts an application whose trail ends at an LSN, and proposes one command.
	write := func(app apps.App, rules uint32, through consensus.LSN) []string {
		d := &diary{through: through}
		p, err := newHost(t, guarded{log, rules}, apply.Options{}).Add(counter.App, app, apply.AppOptions{Trail: d})
		require.NoError(t, err)
		defer p.Stop(nil)
		_, err = p.Propose(alice, []byte(`{"name":"x","add":1}`))
		require.NoError(t, err)
		return d.lines
	}
	app := empty()
	require.Equal(t, []string{"1 alice 1"}, write(app, 4, 0))
	require.Equal(t, []string{"gap to 1", "2 alice 1"}, write(app, 4, 0), "a state without a trail")
	require.Equal(t, []string{"2 alice 0", "3 alice 1"}, write(app, 4, 1), "a crash has lost the end of the trail")
	require.Equal(t, []string{"4  1"}, write(empty(), 3, 0), "under older rules, records with names are void, and none is written")
}
