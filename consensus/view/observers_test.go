package view_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/consensus"
	"ledgerd/consensus/view"
	"ledgerd/consensus/view/viewtest"
	"ledgerd/test/testenv"
)

// An observed log is a log as an observer sees it. A member signs whatever it forwards.
type observed struct {
	*viewtest.Log
	params map[string]string
}

func (o observed) Sign(r consensus.Record) consensus.Record {
	r.Forwarded = true
	return o.Log.Sign(r)
}

func (o observed) Segments() []consensus.Segment {
	chain := o.Log.Segments()
	chain[0].Spec.Apps = map[string][]byte{"notes": view.EncodeParams(o.params)}
	return chain
}

// TestObserversOnlyRead: without the parameter, an honest observer appends nothing, and the record
// of a lying one is void.
func TestObserversOnlyRead(t *testing.T) {
	for value, want := range map[string][]string{"": nil, "read": nil, "write": {"bank-a: honest", "bank-a: lying"}} {
		log, app := observed{newLog(), map[string]string{view.ObserversParam: value}}, new(recorder)
		log.Member = "bank-a"
		p := add(t, newHost(t, log, view.Options{}), "notes", app)
		_, err := p.Propose(testenv.Context(t), []byte("honest"))
		lsn := log.Put(log.Sign(recordOf("notes", 1, "lying")))
		if want == nil {
			require.ErrorIs(t, err, view.ErrObserver)
			require.EqualValues(t, 1, lsn)
		}
		require.NoError(t, p.WaitApplied(testenv.Context(t), lsn))
		require.Equal(t, want, app.commands, value)
	}
	require.NoError(t, view.CheckParams("notes", []byte(`{"observers":"write"}`), nil))
	require.ErrorIs(t, view.CheckParams("notes", []byte(`{"observers":"yes"}`), nil), consensus.ErrInvalid)
}
