package kafka

import (
	"context"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/ensemble"
	"ledgerd/apps/kit/port"
	"ledgerd/apps/topics"
	"ledgerd/apps/topics/topicshttp"
	"ledgerd/consensus/metric"
)

// settings is the section of config.toml.
type settings struct {
	AutoCreate bool     `setting:"auto_create" doc:"A client that may write to an unknown topic creates it by asking for it (auto.create.topics.enable)."`
	Partitions int      `setting:"partitions" range:"1..4096" doc:"Partitions of a topic that is created without a number (num.partitions)."`
	Advertise  string   `setting:"advertise" doc:"HOST:PORT at which clients reach this port, if there is a proxy or NAT. \"\": the address to which the client has connected."`
	Brokers    []string `setting:"brokers" doc:"Other members to which this node sends clients while they are ready, by name. \"{org}\": those of its organisation, or all without named clients. \"*\": the same, but also at an observer that only reads, and under CometBFT without organisations. Clients then share the nodes, and move on when one fails. The members get the clients' credentials."`

	SessionTimeout    time.Duration `setting:"consumer_session_timeout" range:"6s..30m" doc:"Silence after which a consumer with group.protocol=consumer loses its partitions (group.consumer.session.timeout.ms)."`
	HeartbeatInterval time.Duration `setting:"consumer_heartbeat_interval" range:"100ms..1m" doc:"Time between the heartbeats of such a consumer, in which it learns of new assignments (group.consumer.heartbeat.interval.ms)."`
}

func defaultSettings() any {
	return &settings{AutoCreate: true, Partitions: 1, Brokers: []string{ownMembers}, SessionTimeout: 45 * time.Second, HeartbeatInterval: 5 * time.Second}
}

// CheckSettings reports a malformed address, and heartbeats that are too rare.
func (o *settings) CheckSettings(bad func(key, format string, args ...any)) {
	if host, _, err := splitAddress(o.Advertise); o.Advertise != "" && (err != nil || host == "") {
		bad("advertise", "want HOST:PORT, have %q", o.Advertise)
	}
	if 3*o.HeartbeatInterval > o.SessionTimeout {
		bad("consumer_heartbeat_interval", "want at most a third of consumer_session_timeout, have %v", o.HeartbeatInterval)
	}
}

// Develop lets the nodes of a test network name each other.
func (o *settings) Develop() { o.Brokers = []string{allMembers} }

// Kind declares the topics application, with the Kafka and HTTP interfaces. sources names the
// node's optional topics.Sources service.
func Kind(sources string) apps.Kind {
	return apps.Kind{
		Name: topics.App, Rules: topics.Rules, OldestRules: topics.OldestRules, Format: topics.Format, Describe: topics.Describe, ValidateParams: topics.ValidateParams,
		Resources:     []string{topics.TopicResource, topics.GroupResource, topics.TransactionResource},
		DefaultPolicy: topics.DefaultPolicy,
		Doc:           "Topics for clients of Kafka (docs/topics.md).",
		Settings:      defaultSettings,
		Path:          topicshttp.Path,
		Audit:         topics.Audit,
		Files:         topics.FileFormat(),
		Shares:        true,
		Outcome:       topics.Outcome,
		Large:         topics.Large,
		ValidateSpec:  topics.ValidateSpec,
		Urgency:       topics.Urgency,
		Parts:         &apps.PartKind{Make: makePart, Describe: topics.DescribePart},
		Port:          &apps.PortKind{Name: "kafka", Address: "127.0.0.1:9092", Authenticates: true, MaxConnections: 4096},
		Open: func(env apps.Env) (apps.App, error) {
			store, err := topics.Open(env, sources)
			if err != nil {
				return nil, err
			}
			return &app{Store: store, opts: *env.Settings.(*settings), env: env}, nil
		},
	}
}

// An app is the topics with their network interfaces.
type app struct {
	*topics.Store
	opts    settings
	env     apps.Env
	serving atomic.Pointer[server] // nil: this node serves no clients of Kafka now
}

// makePart implements apps.PartKind.Make.
func makePart(ctx context.Context, opened apps.App, p apps.Log, request []byte) ([]byte, error) {
	a, partitions := opened.(*app), int32(0)
	if a.opts.AutoCreate {
		partitions = int32(a.opts.Partitions)
	}
	return a.NewRequest(p, access.ClientOf(ctx)).MakePart(ctx, request, partitions)
}

// Handler implements apps.Server.
func (a *app) Handler(p apps.Log) http.Handler {
	return topicshttp.New(a.Store, p, topicshttp.Options{AutoCreate: a.opts.AutoCreate, Partitions: int32(a.opts.Partitions)})
}

type server struct {
	*app
	log     apps.Log
	port    port.Port
	apis    map[int16]api
	peers   *ensemble.Directory
	buffers buffers

	complaints rate.Sometimes // about clients that get no reason
	requests   *metric.Requests
	malformed  prometheus.Counter
}

// Serve implements apps.Listener.
func (a *app) Serve(ctx context.Context, ln port.Port, p apps.Log) error {
	metrics := metric.NewSet(a.env.Metrics, topics.App)
	s := &server{
		app: a, log: p, port: ln, apis: apis(), complaints: rate.Sometimes{Interval: 10 * time.Second},
		requests:  ln.Requests("kafka"),
		malformed: metrics.Counter("malformed_total", "Connections that were closed for a malformed or unsupported request."),
	}
	if err := metrics.Err(); err != nil {
		return err
	}
	s.peers = a.opts.directory(&a.env)
	s.peers.Log, s.peers.Port = p, ln
	a.serving.Store(s)
	defer a.serving.Store(nil)
	ln.Serve(ctx, func(accepted port.Conn) { s.serveConn(ctx, accepted) })
	return nil
}

func (s *server) complain(message string, client net.Addr, err error) {
	s.complaints.Do(func() { s.env.Logger.Warn(message, "client", client.String(), "err", err) })
}
