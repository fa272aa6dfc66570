package notary

import (
	"cmp"
	"context"
	"crypto"
	"crypto/ed25519"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"filippo.io/torchwood"
	"golang.org/x/sync/errgroup"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// Every node notes when it has first seen something that lacks a checkpoint. The member on duty acts at once, and
// another member when the oldest such thing has waited for its patience:
//
//	at most once a second:
//	    if an entry of another application has waited for a mark: append a mark
//	    if a leaf has waited for a checkpoint: collect signatures, and append a checkpoint
//
// A member on duty cannot prolong the wait with small steps, because a leaf inherits the time of its entry.
const (
	roundEvery   = time.Second
	standInAfter = 2 * time.Second        // the patience of the first member after the one on duty
	standInStep  = 400 * time.Millisecond // more for each further member
	pollEvery    = 50 * time.Millisecond  // while something waits

	signTimeout   = 1500 * time.Millisecond // for a member's answer
	signGrace     = 50 * time.Millisecond   // for further answers, once there are enough
	appendTimeout = 5 * time.Second

	maxDebts = 256 // later ones wait for these anyway
)

// Attach implements apps.Worker.
func (n *Notary) Attach(_ context.Context, log apps.LogReader) error {
	n.log = log
	return nil
}

// Work implements apps.Worker.
func (n *Notary) Work(ctx context.Context, log apps.Log) error {
	if n.env.NoteKey == nil {
		return nil
	}
	n.working.Store(true)
	defer n.working.Store(false)
	g, running := errgroup.WithContext(ctx)
	g.Go(func() error { return (&duty{Notary: n, shared: log}).run(running) })
	g.Go(func() error { n.serveWitnesses(running, log); return nil })
	return g.Wait()
}

// A duty has what one node has seen, and what still lacks a checkpoint.
type duty struct {
	*Notary
	shared apps.Log

	next     consensus.LSN // the first entry that observe has not looked at
	unmarked time.Time     // when this node saw the oldest entry without a mark; zero: there is none
	entry    consensus.LSN // that entry
	debts    []debt        // by ascending size

	compared  int64 // the size of the last checkpoint that has the root of this replica
	lastRound time.Time
}

// A debt says since when the leaves up to a size have waited.
type debt struct {
	size  int64
	since time.Time
}

func (d *duty) run(ctx context.Context) error {
	for ctx.Err() == nil {
		err := cmp.Or(d.observe(ctx), d.compare(ctx))
		if errors.Is(err, consensus.ErrDiverged) {
			return err
		} else if err == nil && d.oldest().IsZero() {
			_, err = d.log.FollowApp(ctx, consensus.AppClock, d.next, 1) // waits for an entry, and needs no payload
		} else if err == nil && time.Since(d.lastRound) >= roundEvery {
			err = d.round(ctx)
		}
		if err != nil && ctx.Err() == nil {
			d.env.Logger.Debug("no checkpoint", "err", err)
		}
		_ = wait.Sleep(ctx, pollEvery)
	}
	return nil
}

// observe notes what is new, and forgets what has got its checkpoint.
func (d *duty) observe(ctx context.Context) error {
	tail, err := d.log.Tail(ctx, consensus.Fast)
	if err == nil {
		err = d.shared.WaitApplied(ctx, tail-1)
	}
	if err != nil {
		return err
	}
	s, now := d.now(), time.Now()
	if !d.unmarked.IsZero() && s.Marked.LSN > d.entry {
		d.debts, d.unmarked = append(d.debts, debt{s.MarkedSize, d.unmarked}), time.Time{}
	}
	if d.unmarked.IsZero() {
		if err := d.findUnmarked(ctx, s, tail); err != nil {
			return err
		}
	}
	if len(d.debts) == 0 || len(d.debts) < maxDebts && d.debts[len(d.debts)-1].size < s.size() {
		d.debts = append(d.debts, debt{s.size(), now})
	}
	signed := int64(0)
	if s.Latest.Origin == s.Origin {
		signed = s.Latest.Size
	}
	d.debts = slices.DeleteFunc(d.debts[:min(len(d.debts), maxDebts+1)], func(b debt) bool { return b.size <= signed })
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.unsignedSince = d.oldest(); time.Since(d.mu.unsignedSince) < standInAfter || d.mu.unsignedSince.IsZero() {
		d.mu.missing = nil
	}
	return nil
}

// findUnmarked looks for a reason to mark among the entries before tail (invariant 5).
func (d *duty) findUnmarked(ctx context.Context, s *state, tail consensus.LSN) error {
	found := func(lsn consensus.LSN) error {
		d.unmarked, d.entry = time.Now(), lsn
		return nil
	}
	segments := d.env.Segments()
	if base := segments[len(segments)-1].Base; s.Marked.LSN < base {
		return found(base - 1)
	} else if s.Latest.Size == s.size() && s.Latest.Signers != d.signers().id { // a node without members has a new key
		return found(s.Marked.LSN)
	}
	if d.next = max(d.next, s.Marked.LSN+1); d.next <= d.log.Trimmed() {
		return found(d.log.Trimmed())
	}
	for d.next < tail {
		entries, err := d.log.FollowApp(ctx, consensus.AppClock, d.next, int(min(tail-d.next, 64)))
		if err != nil {
			return err
		}
		for _, e := range entries {
			if !slices.Contains([]string{App, consensus.AppClock, consensus.AppLog}, e.Record.App) {
				return found(e.LSN)
			}
			d.next = e.LSN + 1
		}
	}
	return nil
}

// oldest returns since when anything has waited for a checkpoint, or zero.
func (d *duty) oldest() time.Time {
	since := d.unmarked
	for _, b := range d.debts {
		if since.IsZero() || b.since.Before(since) {
			since = b.since
		}
	}
	return since
}

// compare returns a consensus.ErrDiverged if the members have signed another tree than this replica has.
func (d *duty) compare(ctx context.Context) error {
	s := d.now()
	if c := &s.Latest; c.Size != d.compared && c.Origin == d.signers().origin && !d.env.Replaced() {
		root, err := d.read(s).root(ctx, min(c.Size, s.size()))
		if err != nil {
			return err
		} else if root != c.Root {
			return fmt.Errorf("%w: the members have signed the root %v for %d leaves, and this replica has %v", consensus.ErrDiverged, c.Root, c.Size, root)
		}
		d.compared = c.Size
	}
	return nil
}

// patience returns how long this node leaves the work to other members; false if it never does the work.
func (d *duty) patience(s *signers) (time.Duration, bool) {
	self, onDuty := s.writers.place(d.key()), max(s.writers.place(d.now().Latest.Author), 0)
	if self < 0 || self == onDuty {
		return 0, self >= 0
	}
	return standInAfter + time.Duration((self-onDuty+len(s.writers))%len(s.writers)-1)*standInStep, true
}

// round does what has waited for long enough.
func (d *duty) round(ctx context.Context) error {
	patience, member := d.patience(d.signers())
	if !member || time.Since(d.oldest()) < patience {
		return nil
	}
	d.lastRound = time.Now()
	ctx, cancel := context.WithTimeout(ctx, appendTimeout)
	defer cancel()
	for !d.unmarked.IsZero() && time.Since(d.unmarked) >= patience && d.now().Marked.LSN <= d.entry {
		if _, err := propose(ctx, d.shared, []byte{markCommand}); err != nil {
			return err
		}
	}
	now, s := d.now(), d.signers()
	if now.Latest.Origin == s.origin && now.Latest.Size == now.size() {
		return nil
	}
	command, err := d.collect(ctx, s, now.size())
	if err == nil {
		_, err = propose(ctx, d.shared, command)
	}
	return err
}

// collect asks all members to sign the tree at a size, and returns the command with their signatures.
func (n *Notary) collect(ctx context.Context, s *signers, size int64) ([]byte, error) {
	c, own, err := n.cosign(ctx, size)
	if err != nil {
		return nil, err
	}
	text, self := c.text(), s.members.place(n.key())
	ctx, cancel := context.WithTimeout(ctx, signTimeout)
	defer cancel()
	var asking sync.WaitGroup
	var mu sync.Mutex
	signatures, count := make([][]byte, len(s.members)), 0
	for place, m := range s.members {
		asking.Go(func() {
			signature := own
			if place != self {
				signature = n.ask(ctx, m.member, c.Size)
			}
			if !cosigns(m.key, text, signature) {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			if signatures[place], count = signature, count+1; count == s.quorum() {
				time.AfterFunc(signGrace, cancel)
			}
		})
	}
	asking.Wait()

	signature, err := n.env.NoteKey.Sign(nil, text, crypto.Hash(0))
	command := slices.Concat(binary.BigEndian.AppendUint64([]byte{checkpointCommand}, uint64(c.Size)), c.Root[:], n.key(), signature)
	var missing []string
	for place, m := range s.members {
		if signatures[place] == nil {
			missing = append(missing, m.name)
		} else {
			command = slices.Concat(command, m.key.Public, signatures[place])
		}
	}
	if count >= s.quorum() {
		return command, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.missing = missing
	return nil, fmt.Errorf("these members do not sign: %v", missing)
}

// ask returns a member's unverified cosignature of the tree with a size, or nil. The request is the size in 8
// bytes, big-endian. A member that does not sign closes the connection.
func (n *Notary) ask(ctx context.Context, m consensus.Member, size int64) []byte {
	conn, err := n.env.Dial(ctx, m)
	if err != nil {
		return nil
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.SetDeadline(time.Now()) })()
	signature := make([]byte, cosignatureBytes)
	if binary.Write(conn, binary.BigEndian, size) != nil {
		return nil
	} else if _, err := io.ReadFull(conn, signature); err != nil {
		return nil
	}
	return signature
}

// ServePeer implements apps.PeerServer. It answers one request of a member.
func (n *Notary) ServePeer(ctx context.Context, conn net.Conn, from ed25519.PublicKey) {
	ctx, cancel := context.WithTimeout(ctx, signTimeout)
	defer cancel()
	_ = conn.SetDeadline(time.Now().Add(signTimeout))
	var size int64
	if n.signers().members.place(from) < 0 || binary.Read(conn, binary.BigEndian, &size) != nil {
		return
	}
	if _, signature, err := n.cosign(ctx, size); err == nil {
		_, _ = conn.Write(signature) // the other member notices a failure
	}
}

// cosign waits until this replica's tree has a size, and signs the root at that size (invariant 2).
func (n *Notary) cosign(ctx context.Context, size int64) (c checkpoint, signature []byte, err error) {
	now, err := n.await(ctx, func(s *state) bool { return s.size() >= size })
	if err != nil {
		return c, nil, err
	}
	s := n.signers() // after the state, so that no tree is signed under an earlier origin than its own
	self := s.members.place(n.key())
	if !n.working.Load() || n.env.Replaced() || self < 0 || now.Origin != s.origin || size <= 0 || now.Latest.Origin == s.origin && size < now.Latest.Size {
		return c, nil, fmt.Errorf("this node does not sign %d leaves of %s", size, s.origin)
	}
	c = checkpoint{Origin: s.origin, Size: size}
	if c.Root, err = n.read(now).root(ctx, size); err != nil {
		return c, nil, err
	}
	cosigner, err := torchwood.NewCosignatureSigner(s.members[self].key.Name(), n.env.NoteKey)
	if err == nil {
		signature, err = cosigner.Sign(c.text())
	}
	return c, signature, err
}

// await returns the first published state that satisfies a condition, or ctx's error.
func (n *Notary) await(ctx context.Context, done func(*state) bool) (*state, error) {
	for {
		s := n.now()
		if done(s) {
			return s, nil
		}
		select {
		case <-s.replaced:
		case <-ctx.Done():
			return s, ctx.Err()
		}
	}
}
