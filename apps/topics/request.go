package topics

import (
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
	"ledgerd/consensus/wait"
)

// The kinds of resources that a right can name, as in topics:read:group/billing-*.
const (
	TopicResource       = "topic"
	GroupResource       = "group"
	TransactionResource = "transaction"
)

// logTimeout bounds each wait for the log.
const logTimeout = 30 * time.Second

// A Request is a client's request at this node. A Request checks the client's rights, and lets the
// node catch up at most once (invariant 5). A Request is not safe for concurrent use.
//
// An error wrapping a *kerr.Error is the response for the client. After any other error, this node
// cannot answer, and the client should ask a different node.
type Request struct {
	*Store
	Client *access.Client
	log    apps.Log

	synced    map[string]error // the results of Sync: "" for the topics, else by the name of a Source
	sourceIDs map[TopicID]string
}

// NewRequest begins a request. log belongs to the store.
func (s *Store) NewRequest(p apps.Log, client *access.Client) *Request {
	return &Request{Store: s, Client: client, log: p}
}

// Check returns Kafka's authorization error unless the client has a level on a resource. The error
// also wraps the error of package access.
func (r *Request) Check(resource, name string, level access.Level) error {
	return deny(resource, r.Client.CheckResource(App, level, resource, name))
}

// deny adds Kafka's error for a kind of resource to an error of package access, which may be nil.
func deny(resource string, err error) error {
	switch {
	case err == nil:
		return nil
	case resource == GroupResource:
		return denial{kerr.GroupAuthorizationFailed, err}
	case resource == TransactionResource:
		return denial{kerr.TransactionalIDAuthorizationFailed, err}
	}
	return denial{kerr.TopicAuthorizationFailed, err}
}

type denial struct {
	code  *kerr.Error
	cause error
}

func (d denial) Error() string   { return d.cause.Error() }
func (d denial) Unwrap() []error { return []error{d.code, d.cause} }

// Sync waits until this node has everything acknowledged before the request.
func (r *Request) Sync(ctx context.Context) error { return r.sync(ctx, Topic{}) }

// sync is Sync for the messages of a topic.
func (r *Request) sync(ctx context.Context, t Topic) error {
	if t.Source == nil {
		t.Name = ""
	}
	err, done := r.synced[t.Name]
	if done {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	if t.Source != nil {
		err = t.Source.Sync(ctx)
	} else {
		_, err = r.log.Sync(ctx)
	}
	if r.synced == nil {
		r.synced = make(map[string]error)
	}
	r.synced[t.Name] = err
	return err
}

// confirm returns the result of look. After an error, the node catches up and calls look again.
func (r *Request) confirm(ctx context.Context, look func() error) error {
	if look() == nil {
		return nil
	}
	if err := r.Sync(ctx); err != nil {
		return err
	}
	return look()
}

// Do appends operations to the log in order, with as few commands as possible, and returns a Result
// for each. After a log error, all further results have the same error. After
// consensus.ErrUnknownFate, some of these operations may still be applied. An operation that exceeds
// a whole budget goes again as a large command.
func (r *Request) Do(ctx context.Context, ops ...Op) []Result {
	results := make([]Result, 0, len(ops))
	for len(results) < len(ops) {
		n, err := r.withinLimit(ctx, ops[len(results):min(len(results)+maxOps, len(ops))])
		if IsRefusal(err) {
			results = append(results, Result{Err: err})
			continue
		} else if err != nil {
			return append(results, slices.Repeat([]Result{{Err: err}}, len(ops)-len(results))...)
		}
		command, n := encodeCommand(r.clientName(), ops[len(results):][:n])
		done, err := r.propose(ctx, command)
		if err == nil && errors.Is(done[0].Err, apps.ErrBudget) && r.Upgraded() {
			command, n = encodeCommand(r.clientName(), ops[len(results):][:1])
			done, err = r.propose(ctx, slices.Insert(command, 0, largeMark))
		}
		if err != nil && !IsRefusal(err) {
			n = len(ops) - len(results)
		}
		if err != nil {
			done = slices.Repeat([]Result{{Err: err}}, n)
		}
		if unpaid := slices.IndexFunc(done, func(r Result) bool { return errors.Is(r.Err, apps.ErrBudget) }); unpaid > 0 {
			done = done[:unpaid] // the next command has a new budget
		} else if unpaid == 0 {
			done = []Result{{Err: Refuse(kerr.PolicyViolation, "%v", apps.ErrBudget)}}
		}
		results = append(results, done...)
	}
	return results
}

func (r *Request) clientName() string {
	if r.Client.Anonymous() {
		return ""
	}
	return r.Client.Name()
}

func (r *Request) propose(ctx context.Context, command []byte) ([]Result, error) {
	ctx, cancel := context.WithTimeout(access.WithClient(ctx, r.Client), logTimeout)
	defer cancel()
	for {
		if err := r.log.Quorum(); err != nil { // or the client would wait, and not learn the outcome
			return nil, err
		}
		out, err := r.log.Propose(ctx, command)
		switch results, ok := out.Result.([]Result); {
		case ok:
			return results, nil
		case err == nil:
			return nil, out.Result.(error)
		case errors.Is(err, apps.ErrNotWriter) && !errors.Is(err, apps.ErrFormerWriter):
			return nil, denial{kerr.ClusterAuthorizationFailed, err}
		case errors.Is(err, consensus.ErrTooLarge):
			return nil, Refuse(kerr.MessageTooLarge, "the request is too large for the log")
		case !errors.Is(err, apps.ErrBusy) || wait.Sleep(ctx, 50*time.Millisecond) != nil:
			return nil, err
		}
	}
}

func (s *Store) sources() Sources {
	if s.env.Service == nil {
		return nil
	}
	sources, _ := s.env.Service(s.source).(Sources)
	return sources
}

// sourceTopic returns the topic of a Source. A Source hides a stored topic of the same name,
// because otherwise any member could forge blocks and events.
func (s *Store) sourceTopic(name string) (_ Topic, found bool) {
	sources := s.sources()
	if sources == nil {
		return Topic{}, false
	}
	source := sources.Source(name)
	if source == nil {
		return Topic{}, false
	}
	return Topic{Name: name, ID: sourceID(name), Partitions: 1, Config: Config{"retention.ms": "-1"}, Source: source}, true
}

func sourceID(name string) TopicID { return newTopicID("source " + name) }

// IsSource reports whether a topic without a producer has a name.
func (s *Store) IsSource(name string) bool {
	_, found := s.sourceTopic(name)
	return found
}

// lookUp returns a topic as this node knows it. No rights are checked.
func (s *Store) lookUp(name string) (_ Topic, found bool) {
	if t, found := s.sourceTopic(name); found {
		return t, true
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	if stored := s.mu.topics[name]; stored != nil {
		return stored.Topic, true
	}
	return Topic{}, false
}

// topicNames returns the names of all topics in no order. A topic that a Source hides is named twice.
func (s *Store) topicNames() (names []string) {
	if sources := s.sources(); sources != nil {
		names = slices.Clone(sources.Names())
	}
	s.mu.RLock()
	defer s.mu.RUnlock()
	return slices.AppendSeq(names, maps.Keys(s.mu.topics))
}

// Topic returns a topic if the client has the access level. A Source is read-only. Errors:
// kerr.TopicAuthorizationFailed, kerr.UnknownTopicOrPartition, kerr.InvalidTopicException.
func (r *Request) Topic(ctx context.Context, name string, level access.Level) (t Topic, err error) {
	if err := r.Check(TopicResource, name, level); err != nil {
		return t, err
	}
	err = r.confirm(ctx, func() error {
		var found bool
		if t, found = r.lookUp(name); found {
			return nil
		}
		return kerr.UnknownTopicOrPartition
	})
	switch {
	case err != nil || t.Source == nil:
	case level != access.Read:
		err = Refuse(kerr.InvalidTopicException, "the topic %s has no producer, and cannot be changed", name)
	default:
		err = r.checkSource(ctx, t.Source)
	}
	if err != nil {
		return Topic{}, err
	}
	return t, nil
}

// checkSource returns Kafka's error unless the client may read a Source. The error of an
// unavailable Source passes unchanged, because an authorization error would stop the consumer.
func (r *Request) checkSource(ctx context.Context, s Source) error {
	err := s.Check(access.WithClient(ctx, r.Client))
	if errors.Is(err, access.ErrDenied) || errors.Is(err, access.ErrLogin) || errors.Is(err, apps.ErrRestricted) {
		return denial{kerr.TopicAuthorizationFailed, err}
	}
	return err
}

// TopicByID is Topic for an id. The error for an unknown id is kerr.UnknownTopicID.
func (r *Request) TopicByID(ctx context.Context, id TopicID, level access.Level) (Topic, error) {
	var name string
	err := r.confirm(ctx, func() error {
		if name = r.nameOf(id); name == "" {
			return kerr.UnknownTopicID
		}
		return nil
	})
	if err != nil {
		return Topic{}, err
	}
	t, err := r.Topic(ctx, name, level)
	if errors.Is(err, kerr.UnknownTopicOrPartition) || err == nil && t.ID != id {
		return Topic{}, kerr.UnknownTopicID
	}
	return t, err
}

func (r *Request) nameOf(id TopicID) string {
	r.mu.RLock()
	t := r.mu.find(id)
	r.mu.RUnlock()
	if t != nil {
		return t.Name // the name never changes
	}
	if sources := r.sources(); r.sourceIDs == nil && sources != nil {
		r.sourceIDs = make(map[TopicID]string)
		for _, name := range sources.Names() {
			r.sourceIDs[sourceID(name)] = name
		}
	}
	return r.sourceIDs[id]
}

// Topics returns all topics that the client may read, by ascending name.
func (r *Request) Topics(ctx context.Context) (all []Topic, err error) {
	if err := r.Sync(ctx); err != nil {
		return nil, err
	}
	names := r.topicNames()
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if t, err := r.Topic(ctx, name, access.Read); err == nil {
			all = append(all, t)
		}
	}
	return all, nil
}

// CreateOnUse is Topic, but creates an unknown topic if the client has write access
// (auto.create.topics.enable). Possible names of Sources and of Kafka's own topics are never created.
func (r *Request) CreateOnUse(ctx context.Context, name string, level access.Level, partitions int32) (Topic, error) {
	t, err := r.Topic(ctx, name, level)
	if !errors.Is(err, kerr.UnknownTopicOrPartition) || r.Check(TopicResource, name, access.Write) != nil || mayBeSource(name) || isInternal(name) {
		return t, err
	}
	if err := CheckName(name); err != nil {
		return t, err
	}
	if err := r.Do(ctx, &CreateTopic{Name: name, Nonce: rand.Text(), Partitions: partitions})[0].Err; err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
		return t, err
	}
	return r.Topic(ctx, name, level)
}

// ViewGroup calls look with the group, or nil. look must be quick. If look fails, the node catches
// up and calls look again. The caller checks the client's right.
func (r *Request) ViewGroup(ctx context.Context, name string, look func(*Group) error) error {
	return r.confirm(ctx, func() error {
		r.mu.RLock()
		defer r.mu.RUnlock()
		return look(r.mu.groups[name])
	})
}

// WatchGroup makes Apply notify wake after each change of a group's members, until stop.
func (s *Store) WatchGroup(name string, wake chan<- struct{}) (stop func()) {
	return s.watch(groupKey+name, wake)
}
