package parent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/apptest"
	"ledgerd/apps/kit/outcome"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

// TestFloodOfAStranger: one member of the parent cannot push another's commits out of a comparison.
func TestFloodOfAStranger(t *testing.T) {
	var c Comparison
	for _, sender := range []string{"c/x", "d/1", "d/2", "d/3"} {
		c.Strangers = append(c.Strangers, outcome.Commit{Sender: sender})
	}
	c.shorten(&c.Strangers, 2, memberOf)
	require.Equal(t, Comparison{Strangers: []outcome.Commit{{Sender: "c/x"}, {Sender: "d/2"}, {Sender: "d/3"}}, Omitted: 1}, c)
}

// TestSpin lets the model checker Spin verify testdata/commit.pml, and find the faults planted in it.
func TestSpin(t *testing.T) {
	testenv.NotShort(t)
	testenv.Spin(t, "testdata/commit.pml", fmt.Sprint("N=", testenv.Size(2, 2, 3)), false)
	for _, fault := range []string{"TIMELINE", "FORGET", "STRANGER", "LATE", "UNSYNCED", "WAVER", "ALONE"} {
		t.Run(fault, func(t *testing.T) {
			testenv.ShardOnly(t)
			testenv.Spin(t, "testdata/commit.pml", "N=2 "+fault, true)
		})
	}
}

// oracle is a parent that has committed the ids with an even deadline.
type oracle struct{ Node }

func (oracle) Close() {}

func (oracle) Call(_ context.Context, result any, method string, params ...any) error {
	switch method {
	case "children_getOffer":
		*result.(*outcome.Offer) = outcome.Offer{Network: consensus.NetworkID{7}}
	case "children_getOutcome":
		*result.(*outcome.State) = []outcome.State{outcome.Committed, outcome.Aborted}[params[0].(outcome.ID).Deadline%2]
	default:
		return errors.ErrUnsupported
	}
	return nil
}

func TestContract(t *testing.T) {
	kind := Kind(func(string, *Settings) (Node, error) { return oracle{}, nil })
	open := kind.Open
	kind.Open = func(env apps.Env) (apps.App, error) {
		env.Settings, env.Logger = &Settings{URLs: []string{"http://127.0.0.1"}}, slog.New(slog.DiscardHandler)
		env.Segments = apptest.NewLog(consensus.NetworkID{1}).Segments
		env.Params = func(consensus.Epoch) map[string]string {
			return map[string]string{NetworkParam: consensus.NetworkID{7}.String(), "max_commits": "16"}
		}
		return open(env)
	}
	apptest.Run(t, apptest.Harness{
		App: App, New: apptest.InMemory(kind), Parts: kind.Parts,
		Payload: func(i int) []byte {
			return fmt.Appendf(nil, `{"sender":"/","deadline":%d,"requests":{"ledger":"0x%04x"}}`, i%3, i)
		},
	})
}

func TestRequests(t *testing.T) {
	idOf := func(requests string) (outcome.ID, error) {
		p := part{Terms: outcome.Terms{Sender: "/"}}
		require.NoError(t, json.Unmarshal([]byte(requests), &p.Requests))
		return p.id()
	}
	id, err := idOf(`{"topics": [], "ledger": "0x01", "access": 1}`)
	require.NoError(t, err)
	require.Equal(t, "access+children+ledger+topics", id.Apps)
	require.Equal(t, "5fe7f977e71dba2ea1a68e21057beebb9be2ac30c6410aa38d4f3fbe41dcffd2", id.Transaction.String())
	for _, bad := range []string{`{}`, `{"children": 1}`, `{"parent": 1}`, `{"kv+ledger": 1}`, `{"ledger": "01"}`, `{"ledger": "0x"}`, `{"ledger": ["0x01"]}`} {
		_, err := idOf(bad)
		require.ErrorIs(t, err, consensus.ErrInvalid, bad)
	}
}
