package hosted

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"time"

	"ledgerd/consensus"
	"ledgerd/consensus/leader"
	"ledgerd/consensus/store"
)

const (
	callTimeout = 5 * time.Second // of a request to the backing store
	// The pause before the next connection doubles from minPause to maxPause.
	minPause, maxPause = 25 * time.Millisecond, time.Second
	// patience is how long a member waits for a writer that is silent, or writes nothing.
	patience = 250 * time.Millisecond
	// maxSkew is how far the log's time may be ahead of the backing store's clock.
	maxSkew = 2 * time.Second
	// maxQueuedBytes bounds the frames that wait to be applied.
	maxQueuedBytes = 16 << 20
)

// A member is the leader.Driver of the engine. Its times are Inputs.Elapsed.
type member struct {
	*leader.Node
	engine   *Engine
	seg      consensus.Segment
	self     uint64
	store    *store.Store
	replica  *store.Replica
	logger   *slog.Logger
	interval time.Duration
	act      leader.Actions // of the present step
	now      time.Duration
	wall     time.Time
	lag      uint64

	// The connection. host is nil from a fault until the next survey.
	host     Sequence
	retired  Sequence      // the last host, which the next connection closes
	creates  bool          // this node makes the sequence (invariant 5)
	problem  error         // nil once the member has connected and has read to the end
	refusal  error         // of the last put, until the next frame; a full host passes every survey
	faults   int           // tells the connections apart
	retry    time.Duration // time of the next connection
	pause    time.Duration
	hostTime time.Time     // the backing store's clock at the time 0
	checked  time.Duration // time of the last survey
	polled   time.Duration // time of the last frame or read
	asked    time.Duration // time of the last round of consistent reads

	// The log. applied ≤ queued, and the frames between them are in the queue or in the Apply.
	applied, queued cursor
	queue           []*frame
	queueBytes      int
	known           uint64 // the backing store has had the frames before this position
	more            bool   // it may have further frames
	sealed          bool

	// At most one of each runs. A connection or a fetch excludes all but a trim.
	connecting, fetching, reading, putting, trimming, applying bool

	writer   uint64        // that this member follows; 0: none
	givenUp  uint64        // position at which this member has stopped waiting for the writer
	proposed []store.Item  // wait for a put
	putAt    time.Duration // start of the last put
	putTime  time.Duration // that it took
	waiting  time.Duration // since when own appends have waited without a new frame

	gossip
	retention
}

// A cursor is a place in the sequence.
type cursor struct {
	Cursor        // of the next frame; Bytes is right if last is set
	point         // of the log before that frame
	last   header // of the frame before; zero if this member has not read it
}

// NewDriver implements leader.Opener. It needs no backing store, so that a node can start while the
// backing store is away. It needs no permission to vote either, because a member promises nothing.
func (e *Engine) NewDriver(st *store.Store, replica *store.Replica, opts leader.Options, nonce uint64) (leader.Driver, error) {
	seg, at, logger := replica.Segment(), replica.Position(), st.Options().Logger
	_, disk, err := st.Disk()
	if err != nil {
		return nil, err
	}
	interval, err := e.driver.interval(seg.Spec)
	if err != nil {
		return nil, err
	}
	m := &member{
		Node: leader.NewNode(seg, replica, opts, nonce, logger), engine: e, seg: seg, self: opts.Self, store: st, replica: replica, logger: logger,
		interval: interval, putAt: -interval, asked: -interval,
		creates: seg.Epoch == 1 && disk == store.DiskNew, problem: errConnecting,
		gossip: gossip{canFetch: opts.Fetcher != nil},
	}
	for _, p := range m.Peers {
		m.peers = append(m.peers, &peer{Peer: p})
	}
	m.applied = cursor{Cursor: Cursor{Position: at.Applied}, point: pointOf(at)}
	m.queued = m.applied
	m.advance(at, nil)
	return m, nil
}

var (
	errConnecting = errors.New("not connected yet")
	errPut        = errors.New("the last write has failed")
	errTrim       = errors.New("cannot delete old frames")
	errUnreadable = fmt.Errorf("%w: its position is taken, but no frame can be read there", errPut)
)

// Step implements leader.Driver.
func (m *member) Step(in leader.Inputs) (leader.Actions, error) {
	m.act, m.now, m.wall, m.lag = leader.Actions{}, in.Elapsed, in.Now, in.Lag
	if err := m.finish(in); err != nil {
		return leader.Actions{}, err
	}
	m.Begin(in)
	greeted := m.Receive(in.Frames, m.take)
	for range in.Ticks {
		m.Tick()
	}
	m.Offer(in.Appends, in.Reads)
	m.Answer()
	if !m.sealed {
		m.compare()
		m.apply()
		m.connect()
		m.read()
	}
	m.choose()
	m.trim()
	if err := m.write(); err != nil {
		return leader.Actions{}, err
	}
	m.report(greeted)
	m.act.Send, m.act.Wake = m.Send(in.Lag, false), m.Wake()
	return m.act, nil
}

// finish takes in the actions that have ended.
func (m *member) finish(in leader.Inputs) error {
	if a := in.Applied; a != nil {
		m.applying = false
		if pointOf(a.Position) != m.applied.point && m.replica.Limit() == 0 && !m.recovered() {
			return fmt.Errorf("%w: frame %d ends at lsn %d with the digest %v for its writer, but here at lsn %d with %v",
				consensus.ErrDiverged, m.applied.Position-1, m.applied.Next-1, m.applied.Digest, a.Position.Next-1, a.Position.Digest)
		}
		if m.advance(a.Position, a.Verdicts); a.Batch.Sync {
			m.held = m.applied.last.Cursor
		}
	}
	if f := in.Fetched; f != nil {
		m.fetching, m.missing = false, f.Err
		// The peer's position may be too high, so it must answer no read. It only tells the peers of the Seal.
		if f.Position.Sealed {
			m.applied.Position = m.fetchedTo
		}
		m.applied.point, m.applied.last = pointOf(f.Position), header{}
		m.queued = m.applied
		m.Fetched()
		m.advance(f.Position, nil)
	}
	for _, c := range in.Called {
		c.Then()
	}
	return nil
}

// recovered reports whether a recovery has ended the segment.
func (m *member) recovered() bool {
	segments := m.store.Segments()
	return len(segments) > int(m.seg.Epoch) && segments[m.seg.Epoch].Recovery != 0
}

// advance tells the Node of a new position. The engine's positions count frames.
func (m *member) advance(at store.Position, verdicts []store.Verdict) {
	at.Applied, m.sealed = m.applied.Position, at.Sealed
	m.Advance(at, verdicts)
}

// call asks the backing store beside the steps, and sets a flag meanwhile. After an error but
// ErrTaken, the member connects again. Otherwise a step calls then. An answer on an earlier
// connection counts for nothing.
func (m *member) call(busy *bool, ask func(context.Context, Sequence) error, then func(error)) {
	var err error
	host, faults := m.host, m.faults
	*busy = true
	m.act.Calls = append(m.act.Calls, &leader.Call{
		Perform: func(ctx context.Context) {
			ctx, cancel := context.WithTimeout(ctx, callTimeout)
			defer cancel()
			err = ask(ctx, host)
		},
		Then: func() {
			switch *busy = false; {
			case faults != m.faults:
			case err != nil && !errors.Is(err, ErrTaken):
				m.fault(err)
			default:
				then(err)
			}
		},
	})
}

// fault ends the connection. The member writes nothing until a survey has succeeded.
func (m *member) fault(err error) {
	if m.pause == 0 || m.pause > maxPause/2 && m.pause < maxPause { // at first, and when the fault lasts
		m.logger.Warn("cannot use the backing store", "segment", m.seg.Epoch, "engine", m.seg.Spec.Engine, "err", err)
	}
	if m.faults++; errors.Is(err, errPut) {
		m.refusal = err
	} else if errors.Is(err, errTrim) {
		m.untrimmed = err
	}
	m.retired, m.host, m.problem, m.known = cmp.Or(m.host, m.retired), nil, err, 0
	m.retry, m.pause = m.now+m.pause, min(max(2*m.pause, minPause), maxPause)
}

// connect dials the backing store and makes a survey. If a peer has entries that the backing store
// cannot supply, it fetches them first.
func (m *member) connect() {
	if m.host != nil || m.connecting || m.fetching || m.applying || m.now < m.retry || m.defers() || m.fetch() {
		return
	}
	var (
		host    Sequence
		found   survey
		clock   time.Time
		err     error
		retired = m.retired
	)
	from, creates := m.applied, m.creates
	if m.fetched && m.missing == nil {
		from.Position = m.fetchedTo // a better guess
	}
	m.connecting, m.retired = true, nil
	m.act.Calls = append(m.act.Calls, &leader.Call{
		Perform: func(ctx context.Context) {
			if retired != nil {
				_ = retired.Close() // it has failed before
			}
			if creates {
				if err = m.engine.create(ctx, m.seg); err != nil {
					return
				}
			}
			if host, err = m.engine.dial(ctx, m.seg, sequenceName(m.seg)); err == nil {
				found, clock, err = m.survey(ctx, host, from)
			}
		},
		Then: func() {
			if m.connecting, m.host = false, host; err != nil {
				m.fault(err)
				return
			}
			m.connected(found, clock)
		},
		Drop: func() {
			if host != nil {
				_ = host.Close() // the engine ends
			}
		},
	})
}

// survey locates a cursor, and reads the backing store's clock. It runs beside the steps.
func (m *member) survey(ctx context.Context, host Sequence, from cursor) (s survey, clock time.Time, err error) {
	ctx, cancel := context.WithTimeout(ctx, 4*callTimeout)
	defer cancel()
	if s, err = locate(ctx, host, m.seg, from.point, from.Position); err == nil {
		clock, err = host.Now(ctx)
	}
	return s, clock, err
}

func (m *member) connected(s survey, clock time.Time) {
	m.surveyed(s, clock)
	m.applied = cursor{Cursor: Cursor{Position: s.next}, point: m.applied.point}
	if s.last != nil {
		m.applied.Cursor, m.applied.last = s.last.end(), s.last.header
	}
	m.queued, m.creates, m.more = m.applied, false, true
	m.held, m.backedUp, m.awaited, m.synced = Cursor{}, Cursor{}, Cursor{}, m.now-syncEvery
	m.advance(m.replica.Position(), nil)
}

func (m *member) surveyed(s survey, clock time.Time) {
	m.checked, m.hostTime = m.now, clock.Add(-m.now)
	m.bounded(s.Bounds)
}

func (m *member) bounded(b Bounds) {
	if m.known = max(m.known, b.Next); b.First.Position > m.first.Position || m.problem != nil {
		m.first = b.First
	}
}

// behind reports whether the backing store should have frames that are not queued.
func (m *member) behind() bool { return m.known > m.queued.Position || m.ahead() != nil }

// read asks the backing store what is due: the next frames, the tail for consistent reads, or a survey.
func (m *member) read() {
	if m.host == nil || m.reading {
		return
	}
	from, poll := m.queued, m.engine.driver.Poll
	// A survey goes first, or steady reads would keep it out.
	since := m.now - m.checked
	surveys := m.problem == nil && (since >= max(10*poll, 10*time.Second) || since >= 4*poll && m.skew().Abs() > maxSkew)
	if m.problem == nil && !m.more && !surveys && m.now-m.asked >= m.interval {
		if id, due := m.Ask(); due {
			m.asked = m.now
			m.readTail(id)
			return
		}
	}
	switch {
	case surveys:
		var found survey
		var clock time.Time
		m.call(&m.reading, func(ctx context.Context, host Sequence) (err error) {
			found, clock, err = m.survey(ctx, host, from)
			return err
		}, func(error) { m.surveyed(found, clock) })
	case m.queueBytes >= maxQueuedBytes:
	case m.more, m.behind() && !m.putting, m.now-m.polled >= poll:
		m.readFrames()
	}
}

// readTail confirms a round of consistent reads. Their tail is a position, because under steady load a
// member would never read to the end.
func (m *member) readTail(round uint64) {
	var b Bounds
	have := m.queued.Position
	m.call(&m.reading, func(ctx context.Context, host Sequence) (err error) {
		if b, err = host.Bounds(ctx, have); err == nil && b.Next < have {
			err = fmt.Errorf("%w: it has %d frames, and this node has read %d", ErrLost, b.Next, have)
		}
		return err
	}, func(error) {
		m.bounded(b)
		m.Confirm(round, b.Next)
		m.more = m.more || m.known > m.queued.Position && !m.putting
	})
}

func (m *member) readFrames() {
	var frames []*frame
	var bad error // of the frame after them
	from, known, ahead := m.queued.Position, m.known, m.ahead()
	m.more = false
	m.call(&m.reading, func(ctx context.Context, host Sequence) error {
		raw, err := host.Read(ctx, from)
		for i := 0; i < len(raw) && bad == nil; i++ {
			var f *frame
			if f, bad = decodeFrame(m.seg, from+uint64(i), raw[i]); bad == nil {
				frames = append(frames, f)
			}
		}
		return err
	}, func(error) {
		m.polled = m.now
		for _, f := range frames {
			m.accept(f)
		}
		switch {
		case m.host == nil:
		case bad != nil:
			m.fault(bad)
		case len(frames) == 0 && known > from:
			m.fault(fmt.Errorf("%w: frame %d is missing", ErrLost, from))
		case len(frames) == 0 && ahead != nil:
			m.fault(fmt.Errorf("%w: frame %d is missing, although %s has applied it", ErrLost, from, m.Name(ahead.ID)))
		case m.problem != nil && m.queued.Position >= known && m.contradiction() == nil:
			if !errors.Is(m.problem, errConnecting) && m.refusal == nil {
				m.logger.Info("the backing store works again", "segment", m.seg.Epoch)
			}
			if m.problem, m.missing = nil, nil; m.refusal == nil {
				m.pause = 0
			}
		case m.problem != nil:
			m.more = len(frames) > 0
		}
	})
}

// accept queues a frame that the backing store has, if it is the next one.
func (m *member) accept(f *frame) {
	if m.host == nil || f.Position != m.queued.Position {
		m.known = max(m.known, f.Position+1)
		return
	}
	items, err := f.after(m.queued.point, m.first.Position, m.replica)
	if err == nil && f.Before != m.queued.point {
		verdicts, failed := m.replica.Judge(store.Batch{Items: items, Started: true})
		if err = failed; err == nil && reach(m.queued.point, verdicts) != f.After {
			err = forked(f.Position, m.queued.point)
		}
	}
	if err != nil {
		m.fault(err)
		return
	}
	f.items, m.queue, m.queueBytes = items, append(m.queue, f), m.queueBytes+len(f.raw)
	m.queued, m.polled, m.waiting = cursor{f.end(), f.After, f.header}, m.now, m.now
	if m.refusal = nil; m.problem == nil {
		m.pause = 0
	}
}

// apply applies the queue. It needs no fsync, because the backing store has the frames.
func (m *member) apply() {
	sync := m.syncDue()
	if m.applying || m.fetching || m.connecting || len(m.queue) == 0 && !sync {
		return
	}
	// Batch.Applied must not decrease, so it is only a guess for the next start.
	b := store.Batch{Applied: max(m.queued.Position, m.replica.Applied()), Started: m.applied.Position > 0, Sync: sync}
	for _, f := range m.queue {
		b.Items = append(b.Items, f.items...)
	}
	if m.exposed = !sync; sync {
		m.synced = m.now
	}
	m.applied, m.queue, m.queueBytes, m.applying = m.queued, nil, 0, true
	m.act.Apply = &leader.Apply{Batch: b}
}

// choose follows the writer of the last frame while that member writes, and otherwise this member.
func (m *member) choose() {
	if m.Waiting() == 0 {
		m.waiting = m.now
	}
	writer := m.self
	if m.problem != nil {
		writer = 0
	} else if p := m.peer(m.queued.last.Writer); p != nil && p.Ready && m.hears(p, patience) && m.givenUp != m.queued.Position {
		if writer = p.ID; m.writer == writer && m.now-m.waiting > patience+2*(m.interval+p.PutTime) {
			writer, m.givenUp = m.self, m.queued.Position
		}
	}
	if writer != m.writer {
		m.writer, m.proposed, m.waiting = writer, nil, m.now
		m.Follow(writer)
	}
}

// write hands the appends to the writer. If this member writes, it puts them at the next position.
func (m *member) write() error {
	idle := m.writer == m.self && !m.putting && !m.applying && len(m.queue) == 0 && !m.more && !m.behind()
	if !idle || m.trimming && m.holdsPuts || m.sealed || m.now-m.putAt < m.interval || m.replica.Limit() != 0 {
		m.Hand(nil)
		return nil
	}
	if len(m.proposed) == 0 {
		m.Hand(func(group []byte) bool {
			items, err := leader.DecodeGroup(group)
			m.proposed = append(m.proposed, items...)
			return err == nil
		})
	}
	if len(m.proposed) == 0 {
		return nil
	}
	f := &frame{header: header{Cursor: m.queued.Cursor, Before: m.queued.point, Writer: m.self}}
	stamp := m.stamp()
	for _, item := range m.proposed {
		item.UnixMilli = stamp
		f.items = append(f.items, item)
	}
	verdicts, err := m.replica.Judge(store.Batch{Items: f.items, Started: f.Position > 0})
	if err != nil {
		return err
	}
	f.After, m.putAt = reach(f.Before, verdicts), m.now
	m.put(f)
	return nil
}

func (m *member) put(f *frame) {
	proposal := &m.proposed[0]
	m.call(&m.putting, func(ctx context.Context, host Sequence) error {
		f.sign(m.seg, m.engine.key)
		if err := host.Put(ctx, f.Position, f.raw); err != nil {
			return fmt.Errorf("%w: %w", errPut, err)
		}
		return nil
	}, func(err error) {
		m.putTime = m.now - m.putAt
		if m.engine.metrics.put.Observe(m.putTime.Seconds()); err != nil {
			m.engine.metrics.lost.Inc()
			m.more = true
			// The winner's put may still be under way, but not for longer than any call.
			if f.Position == m.queued.Position && (m.now-m.waiting > callTimeout || errors.Is(m.refusal, errUnreadable)) {
				m.fault(errUnreadable)
			}
			return
		}
		if len(m.proposed) > 0 && proposal == &m.proposed[0] {
			m.proposed = nil
		}
		m.announce(f)
		m.accept(f)
	})
}

// stamp returns the time of new entries, in Unix milliseconds (invariant 7).
func (m *member) stamp() uint64 {
	host, stamp := m.hostTime.Add(m.now).UnixMilli(), m.wall.UnixMilli()
	for _, p := range m.peers {
		stamp = max(stamp, min(p.Clock, host-maxSkew.Milliseconds()))
	}
	return uint64(max(0, min(stamp, host+maxSkew.Milliseconds())))
}

// skew returns how far this node's wall clock is ahead of the backing store's.
func (m *member) skew() time.Duration {
	const limit = 100 * 365 * 24 * time.Hour // Sub saturates at 292 years
	return min(max(m.wall.Sub(m.hostTime.Add(m.now)), -limit), limit)
}

// Status implements leader.Driver.
func (m *member) Status() *leader.Status {
	s := m.Node.Status(m.lag, false)
	if s.Role, s.Meshed = "follower", true; m.writer == m.self {
		s.Role = leader.RoleLeader
	}
	bytes := m.applied.Bytes - min(m.applied.Bytes, m.first.Bytes)
	s.Detail = map[string]string{
		"frames": strconv.FormatUint(m.applied.Position, 10), "trimmed": strconv.FormatUint(m.first.Position, 10),
		"bytes": strconv.FormatUint(bytes, 10), "queued": strconv.Itoa(s.Queued),
	}
	if m.sealed {
		return s
	}
	m.engine.metrics.bytes.Set(float64(bytes))
	if skew := m.skew(); skew.Abs() > maxSkew && m.problem == nil {
		side := "ahead of"
		if skew < 0 {
			side = "behind"
		}
		s.Warning = fmt.Sprintf("this node's clock is %v %s the backing store's; set the wrong one", skew.Abs().Round(time.Second), side)
	}
	if m.untrimmed != nil {
		s.Warning = cmp.Or(s.Warning, "the backing store "+m.untrimmed.Error())
	}
	if p := m.working(); p != nil && errors.Is(m.problem, ErrLost) && m.hostTime.IsZero() { // it has never seen the sequence
		s.Missing = m.engine.describe(m.seg, fmt.Errorf("%v; %s uses the backing store, so perhaps %s", m.problem, m.Name(p.ID), otherData))
	} else if m.problem != nil {
		s.Missing = m.engine.describe(m.seg, m.problem)
	} else if m.refusal != nil {
		s.Missing = m.engine.describe(m.seg, m.refusal)
	}
	if m.fetching || errors.Is(m.missing, consensus.ErrTrimmed) && m.source() != nil {
		s.Leader, s.Installing, s.Missing = m.self, true, m.missing
	}
	return s
}

// Close implements leader.Driver.
func (m *member) Close(reason error) error {
	m.End(reason)
	if host := cmp.Or(m.host, m.retired); host != nil {
		return host.Close()
	}
	return nil
}
