package notary

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/apps"
	"ledgerd/apps/kit/diskstate"
	"ledgerd/apps/kit/filestore"
	"ledgerd/consensus"
	"ledgerd/consensus/disk"
	"ledgerd/consensus/metric"
)

// App is the name of the application in the log.
const App = "notary"

// defaultQuota has room for 47 million statements of each organisation.
const defaultQuota = 4 << 30

// Kind declares the application to a program. Clients reach it through the service node/notaryrpc.
func Kind() apps.Kind {
	return apps.Kind{
		Name: App, Rules: 1, Format: 1,
		TightClockRules: 1, // a receipt states the log's time
		ValidateParams:  validateParams, ValidateSpec: validateSpec,
		Describe: describe, Audit: audit, Parts: &apps.PartKind{Make: makePart},
		DefaultPolicy: App + ":write",
		AfterRecovery: "the origin changes, so verifiers need a new policy (`ledgerd notary policy`), and witnesses need the new origin; earlier receipts keep the earlier policy",
		Files:         &filestore.Format{Hash: hashFile},
		Doc:           "Receipts that anybody can verify (docs/receipts.md).",
		Settings:      func() any { return new(settings) },
		Open:          open,
	}
}

// A Notary is the application on one node. Its methods may be called concurrently.
type Notary struct {
	*diskstate.DB
	env    apps.Env
	log    apps.LogReader // set by Attach
	image  atomic.Pointer[image]
	newest atomic.Pointer[signers] // the last result of signers

	working atomic.Bool // the state has been compared with the log, so this node may sign it
	mu      struct {
		sync.Mutex
		unsignedSince time.Time        // zero: nothing waits for a checkpoint
		missing       []string         // the members that have not signed in this node's last failed attempt
		witnesses     map[string]error // the last failure of each witness of this node
	}

	witnessFailures         *prometheus.CounterVec
	witnessUp, inconsistent *prometheus.GaugeVec
}

func open(env apps.Env) (apps.App, error) {
	n := &Notary{env: env}
	var err error
	n.DB, err = diskstate.Open(env.Dir, diskstate.Options{
		FS: env.FS, Fatal: env.Fatal, Quota: defaultQuota, NewImage: n.newImage, HashFile: hashFile, Files: env.Files,
	})
	if err != nil {
		return nil, err
	}
	set := metric.NewSet(env.Metrics, App)
	set.GaugeFunc("leaves", "Leaves in the notary's tree.", func() float64 { return float64(n.now().size()) })
	set.GaugeFunc("signed_leaves", "Leaves in the latest checkpoint.", func() float64 { return float64(n.now().Latest.Size) })
	set.GaugeFunc("unsigned_seconds", "Time for which the oldest leaf or block has waited for a checkpoint.", func() float64 { return n.unsigned().Seconds() })
	n.witnessFailures = set.Counters("witness_failures_total", "Requests of this node that a witness has not answered with a cosignature.", "witness")
	n.witnessUp = set.Gauges("witness_up", "1 if a witness has cosigned at this node's last request; 0 if not, or if no member sends to it.", "witness")
	n.inconsistent = set.Gauges("witness_inconsistent", "1 while a witness of this node knows a tree that the notary's tree does not extend.", "witness")
	if err := set.Err(); err != nil {
		return nil, errors.Join(err, n.Close())
	}
	return n, nil
}

func (n *Notary) now() *state { return n.image.Load().published.Load() }

func (n *Notary) read(s *state) reader { return reader{&s.tree, n.DB} }

// key returns the key with which this node signs, or nil.
func (n *Notary) key() ed25519.PublicKey {
	if n.env.NoteKey == nil {
		return nil
	}
	return n.env.NoteKey.Public().(ed25519.PublicKey)
}

// logKey returns the key of the log's signature in this node's receipts, or nil if there can be no receipts yet.
func (n *Notary) logKey() ed25519.PublicKey {
	if key := n.key(); key != nil {
		return key
	}
	return n.now().Latest.Author
}

// signers returns the signers of new checkpoints, with their writers.
func (n *Notary) signers() *signers {
	marked, segments := n.now().Origin, n.env.Segments()
	last := segments[len(segments)-1].Identity
	if s := n.newest.Load(); s != nil && s.segment == last && s.marked == marked && n.env.NoteKey != nil { // otherwise logKey may change
		return s
	}
	s, w := signersOf(segments, marked, n.logKey()), apps.WritersOf(segments, App)
	for _, m := range s.members {
		if !w.Spec.HasAuthors() || w.Member(m.member.String()) == nil {
			s.writers = append(s.writers, m)
		}
	}
	n.newest.Store(s)
	return s
}

// Size implements apps.Sized. Each payer has the whole quota, so Size returns the most that one has used.
func (n *Notary) Size() (most int64) {
	for _, used := range n.now().Used {
		most = max(most, used)
	}
	return most
}

// Checks implements apply.Scrubber.
func (n *Notary) Checks() []disk.Check { return n.FileChecks(new(sync.Mutex)) } // a published state never changes

// Notice implements apply.Notifier.
func (n *Notary) Notice() string {
	var notices []string
	if waited := n.unsigned(); waited > 2*standInAfter {
		notices = append(notices, fmt.Sprintf("new receipts have waited %v for %s", waited.Round(time.Second), n.awaited()))
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(n.mu.witnesses)) {
		notices = append(notices, fmt.Sprintf("the witness %s does not cosign: %v", name, n.mu.witnesses[name]))
	}
	return strings.Join(notices, "; ")
}

// unsigned returns the time for which the oldest leaf or block has waited for a checkpoint.
func (n *Notary) unsigned() time.Duration {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.mu.unsignedSince.IsZero() {
		return 0
	}
	return time.Since(n.mu.unsignedSince)
}

// awaited says what the next checkpoint waits for.
func (n *Notary) awaited() string {
	s := n.signers()
	if len(s.writers) == 0 && len(s.members) > 0 {
		return "a member that may write to the notary; add notary:write to access.policy"
	}
	text := fmt.Sprintf("the signatures of %d of %d members", s.quorum(), len(s.members))
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.mu.missing) > 0 {
		text += "; these do not sign: " + strings.Join(n.mu.missing, ", ")
	}
	return text
}

func validateParams(raw []byte) error {
	params, _ := consensus.DecodeParams(raw) // CheckParams reports the error
	own := map[string]func(string) error{intervalParam: apps.DurationParam(new(time.Duration), time.Second)}
	for param := range params {
		if name, found := strings.CutPrefix(param, witnessPrefix); found {
			own[param] = func(value string) error {
				if value == "" { // removes the witness
					return nil
				}
				_, err := parseWitness(name, value)
				return err
			}
		}
	}
	return apps.CheckParams(App, raw, own)
}

// validateSpec checks the member of a witness only in the spec that sets it. So no witness can prevent the removal
// of a member.
func validateSpec(spec consensus.Spec, params map[string]string) error {
	witnesses, err := parseWitnesses(params)
	changed, _ := consensus.DecodeParams(spec.Apps[App])
	for i, w := range witnesses {
		_, isNode := spec.Find(w.key.Public)
		switch {
		case isNode, slices.ContainsFunc(witnesses[:i], func(other witness) bool { return other.key.Public.Equal(w.key.Public) }):
			err = fmt.Errorf("%s%s has the key of a node or of another witness", witnessPrefix, w.name)
		case changed[witnessPrefix+w.name] != "" && spec.HasAuthors() && !slices.ContainsFunc(spec.Members, func(m consensus.Member) bool { return m.String() == w.member }):
			err = fmt.Errorf("%s%s: %q is not a member", witnessPrefix, w.name, w.member)
		}
	}
	if len(witnesses) > maxWitnesses {
		err = fmt.Errorf("more than %d witnesses", maxWitnesses)
	}
	if err != nil {
		return fmt.Errorf("%w: application %s: %w", consensus.ErrInvalid, App, err)
	}
	return nil
}
