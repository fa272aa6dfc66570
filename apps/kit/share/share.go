package share

import (
	"strings"
	"sync"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
)

// A Holder names whose shares an object counts for. It is "CLIENT", or "ORGANISATION/CLIENT" if a policy
// confines the sender, because a lying node can name any client. CLIENT may be empty. Applications
// store holders, so this form is a part of their rules.
type Holder string

const separator = "/"

// HolderOf returns the holder of what a client stores through a node with a policy, which may be nil.
func HolderOf(p *access.Policy, client string) Holder {
	if p.Whole() {
		return Holder(client)
	}
	return Holder(p.Owner() + separator + client)
}

// Organisation returns the holder without its client. It is "" if the holder has no organisation.
func (h Holder) Organisation() Holder { return h[:strings.Index(string(h), separator)+1] }

// Append appends a zero byte and the holder to a stored object. An object without a holder stays as it is.
func (h Holder) Append(b []byte) []byte {
	if h == "" {
		return b
	}
	return append(append(b, 0), h...)
}

// Cut splits the end of a stored object into a text without zero bytes, and what Append has added.
func Cut(b []byte) (text string, h Holder) {
	text, after, _ := strings.Cut(string(b), "\x00")
	return text, Holder(after)
}

// A Sender wants more of a limit. Only the limit itself bounds the zero Sender.
type Sender struct {
	Holder Holder
	Limit  int64 // of the holder alone; 0: none

	organisations []string // that have a reserve; nil: no policy confines the sender
	atPort        bool
}

// SenderOf returns the sender with the Policy and the Client of an apps.Command. Without a client, only
// the organisation's share bounds it.
func SenderOf(p *access.Policy, client string) Sender {
	s := Sender{Holder: HolderOf(p, client)}
	if !p.Whole() {
		s.organisations = p.Writers()
	}
	return s
}

// AtPort returns the sender that Apply will see for a client's commands to an application, with the
// client's limit APP.quota in bytes. The nil client is the node itself, which Apply alone bounds.
func AtPort(c *access.Client, app string) Sender {
	s := SenderOf(c.NodePolicy(app), c.Claim().Client)
	s.atPort, s.Limit = true, Bytes(c, app, apps.QuotaParam)
	return s
}

// Bytes returns a client's own value of apps.QuotaParam or apps.RateParam, or 0 if it has no valid one.
func Bytes(c *access.Client, app, param string) int64 {
	if value := c.Limit(app, param); value != "" {
		if bytes, err := apps.ParseLimit(value); err == nil {
			return bytes
		}
	}
	return 0
}

// Most returns a client's default share of the amount that the others have left (invariant 1).
func Most[N int | int64](left N) N { return left - left/8 }

// A Table has the amounts that the holders have of one limit. The zero Table is empty. Its methods may be
// called concurrently.
type Table struct {
	mu            sync.Mutex
	holders       map[Holder]int64 // no zeros
	organisations map[string]int64 // no zeros
}

// Add changes the amount of a holder by n, which may be negative. The holder "" is not counted.
func (t *Table) Add(h Holder, n int64) {
	if h == "" || n == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.holders == nil {
		t.holders, t.organisations = make(map[Holder]int64), make(map[string]int64)
	}
	add(t.holders, h, n)
	if organisation, _, found := strings.Cut(string(h), separator); found {
		add(t.organisations, organisation, n)
	}
}

func add[K comparable](amounts map[K]int64, key K, n int64) {
	if amounts[key] += n; amounts[key] == 0 {
		delete(amounts, key)
	}
}

// Of returns the amount of a holder.
func (t *Table) Of(h Holder) int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.holders[h]
}

// Allows reports whether a sender may have more of a limit. total is the amount in use, with what no
// holder has. A caller that has added the growth already passes 0 for more.
func (t *Table) Allows(s Sender, more, total, limit int64) bool {
	if total += more; s.Limit == 0 && total <= limit/8*3 { // below every share
		return true
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	own, free := t.holders[s.Holder]+more, limit-total
	if len(s.organisations) > 0 {
		free = t.freeFor(s, more, free, limit/2/int64(len(s.organisations)))
	}
	switch {
	case free < 0, s.Limit > 0 && own > s.Limit:
		return false
	case s.Holder == s.Holder.Organisation(), s.atPort && len(t.holders) == 0: // the log may name no clients
		return true
	}
	return own <= Most(own+free)
}

// freeFor returns what is left to a sender's organisation after its growth (invariants 2 and 3). The
// caller holds mu.
func (t *Table) freeFor(s Sender, more, free, reserve int64) int64 {
	own, _, _ := strings.Cut(string(s.Holder), separator)
	reserved := int64(-1) // a node without an organisation has no reserve
	for _, name := range s.organisations {
		if unused := reserve - t.organisations[name]; name == own {
			reserved = unused - more
		} else {
			free -= max(unused, 0)
		}
	}
	return max(free, reserved)
}
