package witness

import (
	"ledgerd/apps"
	"ledgerd/apps/kit/access"
)

// A verb is the kind of a note. The numbers are a part of the log's format.
type verb byte

const (
	write verb = iota // of an unknown kind
	insert
	update
	remove
	drop
	truncate
	rewrite
	alter
	ddl
)

var verbs = [...]string{"write", "insert", "update", "delete", "drop", "truncate", "rewrite", "alter", "ddl"}

// A note in the log is:
//
//	verb and flags 1 │ access.Claim │ length 1 │ DATABASE.SCHEMA.NAME, or DATABASE with flagWhole
type note struct {
	deed
	claim access.Claim
	flags byte
}

const flagWhole, flagPrepared, flagUncertain = 0x20, 0x40, 0x80

func (n note) appendTo(b []byte) []byte {
	name := n.database + "." + n.relation
	if n.relation == "" {
		name, n.flags = n.database, n.flags|flagWhole
	}
	name = name[:min(len(name), 255)] // reached only by a conversion to UTF-8
	return append(append(n.claim.Append(append(b, byte(n.verb)|n.flags)), byte(len(name))), name...)
}

// Actions calls yield for each note in a result of Witness.Notes. It ends at the first malformed note, which
// only a lying writer makes.
func Actions(notes []byte, yield func(apps.Action)) {
	for len(notes) > 0 {
		flags, v := notes[0], int(notes[0]%flagWhole)
		client, organisation, rest, ok := access.CutClaim(notes[1:])
		if !ok || v >= len(verbs) {
			return
		}
		r := reader(rest)
		a := apps.Action{Kind: verbs[v], Resource: string(r.take(r.number(1))), Uncertain: flags&flagUncertain != 0}
		a.Client, notes = access.Claim{Client: string(client), Organisation: string(organisation)}, r
		if a.Resource == "" {
			a.End = "\x00"
		} else if flags&flagWhole != 0 {
			a.Resource, a.End = a.Resource+".", a.Resource+"/"
		}
		if flags&flagPrepared != 0 {
			a.Outcome = "prepared"
		}
		yield(a)
	}
}
