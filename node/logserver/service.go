package logserver

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"fmt"
	"strconv"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/peer"
	"ledgerd/consensus/store"
	"ledgerd/consensus/virtual"
	"ledgerd/consensus/wait"
	"ledgerd/node/safety"
)

// service answers the calls of other nodes. It implements peer.Log.
type service struct{ *Server }

var errNoLog = fmt.Errorf("%w: a log server has no copy of the log", peer.ErrNotServing)

func (service) Append(context.Context, consensus.Record) (consensus.LSN, error) { return 0, errNoLog }

func (service) Tail(context.Context, consensus.Consistency) (consensus.LSN, error) {
	return 0, errNoLog
}

func (service) Follow(context.Context, consensus.LSN, int) ([]consensus.Entry, error) {
	return nil, errNoLog
}

func (s service) Segments() []consensus.Segment { return s.now().segments }

func (s service) Status() consensus.Status {
	st := s.now()
	last, held := st.last(), st.held()
	status := consensus.Status{
		NetworkID: last.Network, Version: s.opts.Version, Epoch: last.Epoch, Base: last.Base, Engine: last.Spec.Engine, Role: safety.ServerRole, Notice: s.notice(),
		Loglet: consensus.LogletStatus{
			Engine: last.Spec.Engine, Epoch: last.Epoch,
			Detail: map[string]string{"slots": strconv.FormatUint(held.Slots, 10), "bytes": strconv.FormatUint(held.Bytes, 10)},
		},
	}
	if p, has := st.part(last.Identity); has {
		status.Loglet.Leader = p.Status().Leader
	}
	for _, seg := range st.prepared() {
		status.Prepared = append(status.Prepared, seg.Identity)
	}
	own := status // another log server does not get the Health
	own.Health = s.Health()
	status.Notice = safety.Abstains(own)
	return status
}

// Health is an optional method of peer.Log.
func (s service) Health() consensus.Health {
	usage, _ := vfs.Default.GetDiskUsage(s.opts.Home.LogDir()) // zero means unknown
	return consensus.Health{DiskFree: usage.AvailBytes, DiskSize: usage.TotalBytes}
}

// Admit is virtual.Log.Admit: the server attests the disks of the first segment's members.
func (s service) Admit(_ context.Context, member ed25519.PublicKey, a store.Admission) error {
	st := s.now()
	m, ok := st.segments[0].Spec.Member(member)
	switch {
	case !ok || !s.serves(st.segments[0]):
		return fmt.Errorf("admit %x: %w: the first segment does not name it, or this server", []byte(member), consensus.ErrInvalid)
	case len(st.segments) > 1:
		return fmt.Errorf("admit %v: the first segment: %w", m, consensus.ErrSealed)
	}
	return s.disk.store.Admit(m.ID, a.Disk, a.Bind)
}

// Prepare is virtual.Log.Prepare. It opens the requested segment's part at once, so that the segment
// can begin before the server has learnt of the Seal.
func (s service) Prepare(ctx context.Context, p consensus.Prepare) (consensus.Ready, error) {
	next, self := p.Request.Segment(), s.key.Public().(ed25519.PublicKey)
	defer wait.Notify(s.wake)
	var reach consensus.MemberSet
	err := s.prepare(ctx, p)
	if err == nil {
		reach, err = virtual.Connect(ctx, virtual.AttemptOptions{}, next, self, func() []engine.Link { return s.node.Reach(next) })
	}
	if err != nil {
		return consensus.Ready{}, fmt.Errorf("prepare epoch %d: %w", next.Epoch, err)
	}
	return consensus.SignReady(s.key, p.Request.Hash(), p.At, consensus.Digest{}, consensus.Digest{}, reach), nil
}

// learnTimeout is how long Prepare waits for the segments before the requested one.
const learnTimeout = 5 * time.Second

func (s service) prepare(ctx context.Context, p consensus.Prepare) error {
	q, next := p.Request, p.Request.Segment()
	if _, member := next.Spec.Member(s.key.Public().(ed25519.PublicKey)); member {
		return fmt.Errorf("%w: %s is a log server; add it with --add-server", consensus.ErrUnfit, s.opts.Config.Node.Name)
	}
	if !s.serves(next) {
		return fmt.Errorf("%w: %s is a log server, and the request does not name it as one", consensus.ErrInvalid, s.opts.Config.Node.Name)
	}
	if _, err := s.engine(next); err != nil {
		return fmt.Errorf("%w: %w", consensus.ErrInvalid, err)
	}
	learning, cancel := context.WithTimeout(ctx, learnTimeout)
	defer cancel()
	for s.now().last().Epoch+1 < q.Epoch {
		if wait.Notify(s.wake); wait.Sleep(learning, 5*time.Millisecond) != nil {
			return fmt.Errorf("%w: this server knows the log only up to epoch %d; name a current member in its peer.bootstrap", peer.ErrNotServing, s.now().last().Epoch)
		}
	}
	s.change.Lock()
	defer s.change.Unlock()
	last := s.now().last()
	if err := cmp.Or(q.Authorised(last, p.Signatures), q.Check(last, 0, time.Now())); err != nil {
		return err
	}
	if err := s.join(next); err != nil {
		return err
	}
	if _, has := s.now().part(next.Identity); !has {
		return fmt.Errorf("%w: this server has removed its votes for this request; make a new request", consensus.ErrInvalid)
	}
	return nil
}
