// Package outcome has the values that two networks exchange about a commit across them. The child is a private
// network with the application parent, and the parent is a shared network with the application children. Package
// apps/parent describes the protocol.
package outcome

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"regexp"

	"golang.org/x/crypto/sha3"

	"ledgerd/consensus"
)

// App is the name of the parent's application that keeps the outcomes.
const App = "children"

// An ID names one commit of a child, and says what the parent must do for it. Each replica of the child derives the
// same ID from its log. Beside the parts that are meant for it, the parent learns nothing else.
type ID struct {
	Child consensus.NetworkID `json:"child"`
	// Place is a hash of the commit's place in the child's log, and of the whole log up to there. So no other entry
	// and no other history can use the outcome, and no outsider can guess the ID.
	Place consensus.Digest `json:"place"`
	Time  uint64           `json:"time"` // of the child's entry, in Unix milliseconds
	Terms
	// Apps are the applications of the parent's entry, as in consensus.Record.App.
	Apps string `json:"apps"`
	// Transaction is the TransactionHash of the part for the parent's ledger, or zero.
	Transaction consensus.Digest `json:"transaction"`
}

// Terms are the fields of an ID that the parent has told the sender.
type Terms struct {
	// Sender alone may send the commit. It is SenderOf a member of the parent and a client there.
	Sender string `json:"sender"`
	// Timeline is the only history of the parent that may decide the commit. A restore begins a new one.
	Timeline consensus.Digest `json:"timeline"`
	// Deadline is the last time of the parent's log at which it may commit, in Unix milliseconds.
	Deadline uint64 `json:"deadline"`
}

// SenderOf returns "MEMBER/CLIENT". Both names are empty in a network that has none.
func SenderOf(member, client string) string { return member + "/" + client }

var (
	validSender = regexp.MustCompile(`^[a-z0-9-]{0,64}/[ -~]{0,80}$`)
	validApps   = regexp.MustCompile(`^[ -~]{1,255}$`)
)

const maxTime = 1 << 48 // far from an overflow

// Check returns a consensus.ErrInvalid unless the ID is well-formed.
func (id ID) Check() error {
	if !validSender.MatchString(id.Sender) || !validApps.MatchString(id.Apps) || id.Time >= maxTime || id.Deadline >= maxTime {
		return fmt.Errorf("%w: a malformed id of a commit", consensus.ErrInvalid)
	}
	return nil
}

// Key returns a hash of all fields of a well-formed ID, after 8 bytes with its Time. Both networks keep their commits in
// the order of these keys.
func (id ID) Key() (k Key) {
	b := fmt.Appendf(nil, "ledgerd commit\n%x\n%x\n%d\n%s\n%x\n%d\n%s\n%x", id.Child[:], id.Place[:], id.Time, id.Sender, id.Timeline[:], id.Deadline, id.Apps, id.Transaction[:])
	sum := sha256.Sum256(b)
	binary.BigEndian.PutUint64(k[:], id.Time)
	copy(k[8:], sum[:])
	return k
}

// A Key stands for an ID. Its text has 64 hexadecimal digits.
type Key = consensus.Digest

// TransactionHash returns the hash of a signed Ethereum transaction.
func TransactionHash(signed []byte) (sum consensus.Digest) {
	h := sha3.NewLegacyKeccak256()
	h.Write(signed)
	h.Sum(sum[:0])
	return sum
}

// A State is the parent's answer about an ID. Committed and Aborted never turn into each other.
type State string

// The states.
const (
	Open      State = "open"
	Committed State = "committed"
	Aborted   State = "aborted"
	// Forgotten means that the commit may have had either outcome: the parent was restored, or has deleted it.
	Forgotten State = "forgotten"
)

// A Part is the request for the application children in the parent's atomic commit.
type Part struct {
	ID ID `json:"id"`
	// Settled says that the child's log has the outcomes of all commits with an earlier Time. The parent may forget
	// these, if they are from the same Sender.
	Settled uint64 `json:"settled"`
}

// An Offer is what a node of the parent tells a client about itself.
type Offer struct {
	Network consensus.NetworkID `json:"network"`
	// Sender is the client's name in an ID. It is "" at an observer, which sends no commits.
	Sender   string           `json:"sender"`
	Timeline consensus.Digest `json:"timeline"`
	Time     uint64           `json:"time"` // an estimate for the parent's next entry, in Unix milliseconds
	// Since is the time at which the parent has added the application anew, without its earlier commits; otherwise 0.
	Since uint64 `json:"since"`
}

// A Commit is what each of the two networks keeps of a commit that has taken place.
type Commit struct {
	Key         Key              `json:"id"`
	Sender      string           `json:"sender"`
	Deadline    uint64           `json:"deadline"`
	Apps        string           `json:"apps"`
	Transaction consensus.Digest `json:"transaction,omitzero"`
	LSN         consensus.LSN    `json:"lsn"`   // in the network that keeps it
	Index       int              `json:"index"` // of the transaction in that entry
}

// Commit returns the record of a commit at a place in a log.
func (id ID) Commit(lsn consensus.LSN, index int) Commit {
	return Commit{id.Key(), id.Sender, id.Deadline, id.Apps, id.Transaction, lsn, index}
}

// Time returns the ID's Time.
func (c Commit) Time() uint64 { return binary.BigEndian.Uint64(c.Key[:]) }

// A Horizon covers the commits of one sender that the parent has deleted. It has their latest Time and Deadline.
type Horizon struct {
	Time     uint64 `json:"time"`
	Deadline uint64 `json:"deadline"`
}

// Covers reports whether the parent may have deleted a commit.
func (h Horizon) Covers(c Commit) bool { return c.Time() <= h.Time && c.Deadline <= h.Deadline }

// An Account is what the parent keeps about one sender of one child.
type Account struct {
	Child     consensus.NetworkID `json:"child"`
	Sender    string              `json:"sender"`
	Commits   uint64              `json:"commits"` // ever
	Bytes     uint64              `json:"bytes"`   // of their parts
	Last      uint64              `json:"last"`    // the log's time at the last one, in Unix milliseconds
	Settled   uint64              `json:"settled"` // from the last Part
	Forgotten Horizon             `json:"forgotten"`
}

// PageSize is the most commits or accounts in one answer of the parent.
const PageSize = 1000
