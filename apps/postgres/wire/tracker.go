package wire

import (
	"bytes"
	"strings"
)

// The states of a transaction. ReadyForQuery has the first two, and 'E' for a failed one.
const (
	Idle    = 'I' // outside BEGIN and COMMIT; an implicit transaction may be open
	InBlock = 'T'
	Unsure  = '?' // Idle or InBlock: AND CHAIN and ROLLBACK TO have the tags of a transaction's end
)

// A Tracker matches a server's answers with the requests. It is not for concurrent use.
//
// One case has no certain match: a COPY that fails may or may not have swallowed a Sync. The tracker
// assumes that it has, and tolerates surplus answers. So it never waits for an answer that cannot come.
type Tracker struct {
	owed     []byte // the types of the unfinished requests, the oldest first
	answered bool   // owed[0] has had a result or an error
	copying  bool   // owed[0] reads the client's rows
	skipping bool   // the server ignores the requests before the next Sync
	status   byte
}

// Sent notes the type of a message to the server. The login counts as a Sync.
func (t *Tracker) Sent(kind byte) {
	if strings.IndexByte("PBDECSQFcf", kind) >= 0 {
		t.owed = append(t.owed, kind)
		t.dropIgnored()
	}
}

// Received notes a message of the server, with at least the first 32 bytes of its body.
func (t *Tracker) Received(kind byte, body []byte) {
	var finishes string // the types of the requests that such a message ends
	switch kind {
	case '1', '2', '3':
		finishes = "PBC"
	case 'T', 'n':
		finishes = "D"
	case 'C', 'I', 's', 'V':
		if finishes, t.answered = "E", true; kind == 'C' {
			t.noteTag(body)
		}
	case 'G':
		t.copying = len(t.owed) > 0
	case 'E':
		finishes, t.answered, t.copying = "PBDEC", true, false
		t.skipping = t.oldestIn(finishes)
	case 'Z':
		if finishes, t.skipping = "S", false; t.answered {
			finishes = "SQF"
		}
		if len(body) == 1 {
			t.status = body[0]
		}
	default:
		return
	}
	if t.oldestIn(finishes) {
		t.pop()
		t.answered, t.copying = false, false
	}
	t.dropIgnored()
}

func (t *Tracker) noteTag(tag []byte) {
	switch string(tag) {
	case "BEGIN\x00", "START TRANSACTION\x00":
		t.status = InBlock
	case "COMMIT\x00", "ROLLBACK\x00", "PREPARE TRANSACTION\x00":
		t.status = Unsure
	}
}

// dropIgnored removes the next requests that get no answer.
func (t *Tracker) dropIgnored() {
	for t.copying && len(t.owed) > 1 && strings.IndexByte("Scf", t.owed[1]) >= 0 {
		t.copying, t.owed[1] = t.owed[1] == 'S', t.owed[0]
		t.pop()
	}
	for t.oldestIn("cf") || t.skipping && t.oldestIn("PBDECQF") {
		t.pop()
	}
}

func (t *Tracker) oldestIn(kinds string) bool {
	return len(t.owed) > 0 && strings.IndexByte(kinds, t.owed[0]) >= 0
}

func (t *Tracker) pop() {
	if len(t.owed) == 1 {
		t.owed = t.owed[:0] // keeps the memory
	} else {
		t.owed = t.owed[1:]
	}
}

// Running reports whether a statement or a function has been sent for execution, and has not ended.
func (t *Tracker) Running() bool { return bytes.ContainsAny(t.owed, "EQF") }

// Settled reports whether the server owes nothing until it gets another message. It may keep answers in
// its buffer, so send Flush before waiting for this.
func (t *Tracker) Settled() bool { return len(t.owed) == 0 || t.copying && len(t.owed) == 1 }

// Status returns the state of the transaction in which the next request would run. It returns 0 if the
// server is busy, would skip the request, or expects the rows of a COPY.
func (t *Tracker) Status() byte {
	if len(t.owed) > 0 || t.skipping {
		return 0
	}
	return t.status
}
