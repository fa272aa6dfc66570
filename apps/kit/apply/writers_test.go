package apply_test

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"testing"

	"github.com/stretchr/testify/require"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/apply"
	"ledgerd/apps/kit/apptest"
	"ledgerd/consensus"
	"ledgerd/test/testenv"
)

func keyOf(id byte) ed25519.PublicKey { return bytes.Repeat([]byte{id}, ed25519.PublicKeySize) }

// A restricted log has two members and two observers. bank-a signs whatever it gets.
type restricted struct {
	*apptest.Log
	writers string
	origin  ed25519.PublicKey // of this node; nil: it is bank-a
}

func (l restricted) Sign(r consensus.Record) consensus.Record {
	r.Origin = l.origin
	return l.Log.Sign(r)
}

func (l restricted) Segments() []consensus.Segment {
	return []consensus.Segment{{Epoch: 1, Base: 1, Spec: consensus.Spec{
		Members:   []consensus.Member{{ID: 1, Name: "bank-a", NodeKey: keyOf(1)}, {ID: 2, Name: "bank-b", NodeKey: keyOf(2)}},
		Observers: []consensus.Member{{ID: 3, Name: "branch", NodeKey: keyOf(3)}, {ID: 4, Name: "auditor", NodeKey: keyOf(4)}},
		Apps:      map[string][]byte{"notes": consensus.EncodeParams(map[string]string{apps.WritersParam: l.writers})},
	}}}
}

// An office is a RoleHolder that notes who has written.
type office struct {
	recorder
	from []string
}

func (*office) Resigns(command []byte) bool { return string(command) == "resign" }

func (o *office) Apply(ctx context.Context, b apps.Batch) ([]any, error) {
	for _, c := range b.Commands {
		o.from = append(o.from, c.Origin+">"+c.Author)
	}
	return o.recorder.Apply(ctx, b)
}

// TestWriters: an honest node that is not named appends nothing, and the record of a lying one is void.
func TestWriters(t *testing.T) {
	for _, c := range []struct {
		writers       string
		origin        ed25519.PublicKey
		command, want string // "": void
	}{
		{"", nil, "x", ">bank-a"},
		{"bank-a", nil, "x", ">bank-a"},
		{"bank-b", nil, "x", ""},
		{"bank-b", nil, "resign", ">bank-a"},
		{"", keyOf(3), "x", ""},
		{"*", keyOf(3), "resign", ""},
		{"*,branch", keyOf(3), "x", "branch>bank-a"},
		{"*,branch", keyOf(4), "x", ""},
		{"*,branch", keyOf(5), "x", ""},
		{"bank-b,branch", keyOf(3), "forged", ""},
		{"bank-b", keyOf(2), "forged", ""},
	} {
		log, app := restricted{newLog(), c.writers, c.origin}, new(office)
		log.Member = "bank-a"
		p := add(t, newHost(t, log, apply.Options{}), "notes", app)
		err := apps.ErrNotWriter
		if c.command != "forged" {
			_, err = p.Propose(testenv.Context(t), []byte(c.command))
		}
		lsn := log.Put(log.Sign(recordOf("notes", 1, c.command)))
		require.NoError(t, p.WaitApplied(testenv.Context(t), lsn))
		if c.want != "" {
			require.Equal(t, []string{c.want, c.want}, app.from, c)
			continue
		}
		require.ErrorIs(t, err, apps.ErrNotWriter, c)
		require.EqualValues(t, 1, lsn, c)
		require.Empty(t, app.from, c)
	}
}

func TestCheckWriters(t *testing.T) {
	for value, valid := range map[string]bool{"": true, "*": true, "bank-b,branch": true, "branch": false, "*,nobody": false, "bank-a,": false, "bank-a, bank-b": false} {
		err := apps.CheckWriters(restricted{}.Segments()[0].Spec, "notes", map[string]string{apps.WritersParam: value})
		require.Equal(t, valid, err == nil, value)
	}
}

// An organised log gives each bank an organisation with one observer, and a policy.
type organised struct {
	restricted
	policy string
}

func (l organised) Segments() []consensus.Segment {
	segments := l.restricted.Segments()
	s := &segments[0].Spec
	s.Apps[access.App] = consensus.EncodeParams(map[string]string{access.PolicyParam: l.policy})
	s.Organisations = []consensus.Organisation{{Name: "a", Nodes: []string{"bank-a", "branch"}}, {Name: "b", Nodes: []string{"bank-b", "auditor"}}}
	return segments
}

// TestPolicies: the record of a lying node is void unless its policy has a right to write.
func TestPolicies(t *testing.T) {
	for _, c := range []struct {
		policy string
		origin ed25519.PublicKey
		want   []string
	}{
		{"notes:write", keyOf(4), []string{"auditor>bank-a"}},
		{"notes:read,other:write", nil, nil},
		{"notes:write:page/{org}", nil, []string{">bank-a"}},
		{"notes:write:page/{org}", keyOf(3), []string{"branch>bank-a"}},
		{"notes:write:page/{org}", keyOf(4), nil},
	} {
		log, app := organised{restricted{newLog(), "*,branch,auditor", c.origin}, c.policy}, new(office)
		log.Member = "bank-a"
		p := add(t, newHost(t, log, apply.Options{}), "notes", app)
		require.NoError(t, p.WaitApplied(testenv.Context(t), log.Put(log.Sign(recordOf("notes", 1, "x")))))
		require.Equal(t, c.want, app.from, c)
	}
}
