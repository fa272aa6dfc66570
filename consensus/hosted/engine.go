package hosted

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"ledgerd/consensus"
	"ledgerd/consensus/engine"
	"ledgerd/consensus/leader"
	"ledgerd/consensus/metric"
)

// Parameters of the engine, in Spec.Params.
const (
	paramAddress  = "address"  // of the backing store
	paramInterval = "interval" // the least time between a member's puts, and between its consistent reads
)

// Kind declares the engine on the backing stores of a driver.
func Kind(d Driver) engine.Kind {
	return engine.Kind{
		Name: d.Name, Faults: consensus.CrashFaults, Params: slices.Concat([]string{paramAddress, paramInterval}, d.Params),
		New:      func(env engine.Env) (engine.Engine, error) { return New(d, env) },
		Quorums:  func(consensus.Spec) (consensus.Quorums, error) { return consensus.Quorums{Hosted: true}, nil },
		Validate: d.validate, Describe: d.describe,
	}
}

func (d Driver) validate(s consensus.Spec) error {
	address := s.Params[paramAddress]
	_, err := d.interval(s)
	switch {
	case address == "":
		err = fmt.Errorf("name the backing store with --param %s=…", paramAddress)
	case strings.ContainsAny(address, "@?= \t\r\n"): // the error must not repeat it
		err = errors.New("the address is public, and must have no user, password or options; credentials belong in config.toml")
	case len(s.Members) == 0 || !s.HasNodeKeys():
		err = errors.New("the members sign the frames, so the network needs members with node keys")
	case err == nil && d.Validate != nil:
		err = d.Validate(Target{Address: address, Params: s.Params})
	}
	if err != nil {
		return fmt.Errorf("%w: engine %s: %v", consensus.ErrInvalid, d.Name, err)
	}
	return nil
}

func (d Driver) interval(s consensus.Spec) (time.Duration, error) {
	value, set := s.Params[paramInterval]
	if !set {
		return d.Interval, nil
	}
	interval, err := time.ParseDuration(value)
	if err != nil || interval < 0 || interval > time.Second {
		return 0, fmt.Errorf("%s=%.32s: want a duration from 0 to 1s", paramInterval, value)
	}
	return interval, nil
}

func (d Driver) describe(s consensus.Spec) consensus.Guarantees {
	t := s.Guarantees()
	t.Needs = strings.Replace(t.Needs, "its backing store", d.Host, 1)
	return t
}

// An Engine is an engine.Hosted. Its loglets are *leader.Loglet.
type Engine struct {
	leader.Engine
	driver  Driver
	key     ed25519.PrivateKey
	env     engine.Env
	metrics struct {
		put   prometheus.Histogram
		lost  prometheus.Counter
		bytes prometheus.Gauge
	}
	probing struct {
		sync.Mutex // held during a probe
		passed     consensus.Digest
		at         time.Time
	}
}

var _ engine.Hosted = (*Engine)(nil)

// New returns the engine on a node. The methods for a stopped node need only env.NodeKey and env.Login.
func New(d Driver, env engine.Env) (*Engine, error) {
	d.Poll = cmp.Or(d.Poll, 250*time.Millisecond)
	e := &Engine{driver: d, key: env.NodeKey, env: env}
	e.Engine = leader.NewEngine(env, e.NewDriver)
	if e.Options.Now == nil {
		e.Options.Now = time.Now
	}
	e.Options.Registerer = nil // terms and elections mean nothing here
	e.Options.MaxBatchBytes, e.Options.ElectionTicks = 1<<20, 40
	set := metric.NewSet(env.Registerer, "host")
	e.metrics.put = set.Histogram("put_seconds", "Time of a conditional write to the log's backing store.", prometheus.ExponentialBuckets(250e-6, 2, 15))
	e.metrics.lost = set.Counter("lost_races_total", "Writes to the log's backing store whose position another member had taken.")
	e.metrics.bytes = set.Gauge("bytes", "Size of the frames that the log's backing store keeps of the last hosted segment.")
	return e, set.Err()
}

// sequenceName returns the name of a segment's sequence.
func sequenceName(seg consensus.Segment) string {
	return fmt.Sprintf("%x-%d-%x", seg.Network[:4], seg.Epoch, seg.Identity[:16])
}

func (e *Engine) dial(ctx context.Context, seg consensus.Segment, name string) (_ Sequence, err error) {
	t := Target{Address: seg.Spec.Params[paramAddress], Params: seg.Spec.Params, Name: name}
	if e.env.Login != nil {
		// Only a probe refuses ErrNoLogin, or a login for the next host would lock a member out of this one.
		if t.Login, err = e.env.Login(t.Address); err != nil && !errors.Is(err, consensus.ErrNoLogin) {
			return nil, err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return e.driver.Dial(ctx, t)
}

// with calls use with a connection to a segment's sequence.
func (e *Engine) with(ctx context.Context, seg consensus.Segment, use func(Sequence) error) error {
	host, err := e.dial(ctx, seg, sequenceName(seg))
	if err != nil {
		return err
	}
	defer host.Close()
	return use(host)
}

// describe names the backing store in an error, and adds the remedy. It hides the sentinels, which
// would speak of this node's log.
func (e *Engine) describe(seg consensus.Segment, err error) error {
	remedy := ""
	if errors.Is(err, ErrLost) {
		remedy = "; bring back the backing store's data, or run `ledgerd log recover`"
	} else if e.env.Login != nil && refusal.MatchString(err.Error()) {
		remedy = "; config.toml needs a [[host]] with this address and the right credentials"
	}
	return fmt.Errorf("%s at %s: %v%s", seg.Spec.Engine, seg.Spec.Params[paramAddress], err, remedy)
}

// refusal matches the backing stores' errors about credentials. It only chooses a remedy.
var refusal = regexp.MustCompile(`(?i)authenticat|password|denied|forbidden|access key|signature we calculated|SQLSTATE 28`)
