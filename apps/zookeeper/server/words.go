package server

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"runtime"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"ledgerd/apps/kit/access"
	"ledgerd/apps/zookeeper"
	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
)

// version is what clients and monitoring take for the version of the server: they switch features
// on by it.
const version = "3.9.6-ledgerd, built on 2026-12-23 00:00 UTC"

// notServing is ZooKeeper's answer without a quorum. Monitoring looks for this text.
const notServing = "This ZooKeeper instance is not currently serving requests"

// words are ZooKeeper's commands of four letters, which a client sends instead of a request.
var words = map[string]func(*conn, io.Writer){
	"ruok": func(_ *conn, w io.Writer) { fmt.Fprint(w, "imok") },
	"isro": (*conn).writeMode,
	"srvr": (*conn).writeServer,
	"stat": (*conn).writeStat,
	"cons": (*conn).writeConns,
	"mntr": (*conn).writeNumbers,
	"conf": (*conn).writeConf,
	"envi": (*conn).writeEnvironment,
	"wchs": (*conn).writeWatches,
	"srst": (*conn).resetStats,
	"crst": (*conn).resetConns,
	"dirs": (*conn).writeDirs,
	"dump": (*conn).writeDump,
	"wchc": (*conn).writeWatchesBySession,
	"wchp": (*conn).writeWatchesByPath,
}

// word answers a command of four letters. answered is false if the client begins a session.
func (c *conn) word(ctx context.Context) (answered bool, err error) {
	for c.in.end-c.in.begin < 4 {
		if err := c.in.fill(); err != nil {
			return false, err
		}
	}
	word := string(c.in.buffer[c.in.begin : c.in.begin+4])
	write := words[word]
	if write == nil {
		return false, nil
	}
	text := bufio.NewWriter(c.Conn)
	switch err := c.mayAsk(ctx, word); {
	case err != nil:
		fmt.Fprintf(text, "%s is not executed: %v\n", word, err)
	case word == "ruok", word == "envi", c.log.Quorum() == nil:
		if word == "srvr" || word == "stat" || word == "mntr" {
			c.survey(ctx, freshSurvey)
		}
		write(c, text)
	case word == "isro":
		fmt.Fprint(text, "null")
	default:
		fmt.Fprintln(text, notServing)
	}
	return true, text.Flush()
}

// mayAsk checks the right for a word. A word comes without a secret, so only a certificate can name
// its client.
func (c *conn) mayAsk(ctx context.Context, word string) error {
	if word == "ruok" || word == "isro" {
		return nil
	}
	if err := c.identify(ctx); err != nil {
		return err
	}
	if word == "srvr" || word == "mntr" || word == "wchs" || word == "conf" { // only numbers
		if c.client.Check(access.Metrics, access.Read) == nil {
			return nil
		}
		return c.client.Check(zookeeper.App, access.Read)
	}
	err := c.client.Check(zookeeper.App, access.Admin)
	if err == nil && !c.client.Anonymous() { // in an open network, monitoring asks all the time
		c.client.Audit("zookeeper: " + word)
	}
	return err
}

func (s *server) writeServer(w io.Writer) {
	fmt.Fprintf(w, "Zookeeper version: %s\n", version)
	s.writeSummary(w)
}

func (s *server) writeSummary(w io.Writer) {
	least, average, most := s.stats.latencies()
	var zxid int64
	var sizes zookeeper.Sizes
	s.View(nil, nil, func(v zookeeper.View) { zxid, sizes = v.Zxid(), v.Sizes() })
	fmt.Fprintf(w, "Latency min/avg/max: %d/%v/%d\n", least, average, most)
	fmt.Fprintf(w, "Received: %d\nSent: %d\n", s.stats.received.Load(), s.stats.sent.Load()+s.stats.events.Load())
	fmt.Fprintf(w, "Connections: %d\nOutstanding: %d\n", len(s.connections()), s.stats.outstanding.Load())
	fmt.Fprintf(w, "Zxid: %#x\nMode: %s\nNode count: %d\n", zxid, s.mode(), sizes.Nodes)
}

func (s *server) writeStat(w io.Writer) {
	fmt.Fprintf(w, "Zookeeper version: %s\nClients:\n", version)
	for _, c := range s.connections() {
		fmt.Fprintf(w, " /%s[1](queued=0,recved=%d,sent=%d)\n", c.RemoteAddr(), c.trace.received.Load(), c.trace.sent.Load())
	}
	fmt.Fprintln(w)
	s.writeSummary(w)
}

// A trace is what `cons` shows of a connection.
type trace struct {
	begin          time.Time
	received, sent atomic.Int64
	last           atomic.Pointer[last]
}

// last is the last answer.
type last struct {
	header
	zxid int64
}

func (s *server) writeConns(w io.Writer) {
	for _, c := range s.connections() {
		fmt.Fprintf(w, " /%s[1](queued=0,recved=%d,sent=%d", c.RemoteAddr(), c.trace.received.Load(), c.trace.sent.Load())
		if one := c.trace.last.Load(); one != nil {
			fmt.Fprintf(w, ",sid=%#x,lop=%s,est=%d,to=%d,lcxid=%#x,lzxid=%#x", c.session, cmp.Or(opNames[one.op], "NA"),
				c.trace.begin.UnixMilli(), c.timeout.Milliseconds(), one.xid, one.zxid)
		}
		fmt.Fprintln(w, ")")
	}
	fmt.Fprintln(w)
}

// opNames has ZooKeeper's names for the types of requests in `cons`.
var opNames = map[jute.Op]string{
	jute.OpCreate: "CREA", jute.OpCreate2: "CREA", jute.OpCreateContainer: "CREA", jute.OpCreateTTL: "CREA",
	jute.OpDelete:      "DELE",
	jute.OpExists:      "EXIS",
	jute.OpGetData:     "GETD",
	jute.OpSetData:     "SETD",
	jute.OpGetACL:      "GETA",
	jute.OpSetACL:      "SETA",
	jute.OpGetChildren: "GETC", jute.OpGetChildren2: "GETC",
	jute.OpSync:       "SYNC",
	jute.OpPing:       "PING",
	jute.OpMulti:      "MULT",
	jute.OpSetWatches: "SETW", jute.OpSetWatches2: "SETW",
}

func (s *server) writeNumbers(w io.Writer) {
	fmt.Fprintf(w, "zk_version\t%s\nzk_server_state\t%s\n", version, s.mode())
	for _, n := range s.numbers() {
		fmt.Fprintf(w, "zk_%s\t%v\n", n.name, fixed(n.value))
	}
}

// fixed formats a number without an exponent.
func fixed(v float64) string {
	if v == float64(int64(v)) {
		return fmt.Sprint(int64(v))
	}
	return fmt.Sprint(v)
}

func (c *conn) writeConf(w io.Writer) {
	_, port, _ := net.SplitHostPort(c.port.Addr().String())
	fmt.Fprintf(w, "clientPort=%s\n", port)
	if c.client.Check(zookeeper.App, access.Admin) == nil {
		fmt.Fprintf(w, "dataDir=%s\n", c.site.Dir)
	}
	fmt.Fprintf(w, "tickTime=2000\nmaxClientCnxns=%d\n", c.port.MaxClientConnections())
	fmt.Fprintf(w, "minSessionTimeout=%d\nmaxSessionTimeout=%d\n", c.opts.MinTimeout.Milliseconds(), c.opts.MaxTimeout.Milliseconds())
	fmt.Fprintf(w, "serverId=%d\n", c.member())
}

func (s *server) writeEnvironment(w io.Writer) {
	host, _ := os.Hostname()
	fmt.Fprintf(w, "Environment:\nzookeeper.version=%s\nhost.name=%s\n", version, host)
	fmt.Fprintf(w, "os.name=%s\nos.arch=%s\n", runtime.GOOS, runtime.GOARCH)
}

func (s *server) writeWatches(w io.Writer) {
	all, paths, clients := s.Watches()
	fmt.Fprintf(w, "%d connections watching %d paths\nTotal watches:%d\n", clients, paths, all)
}

func (s *server) resetStats(w io.Writer) {
	s.stats.reads.reset()
	s.stats.updates.reset()
	s.stats.received.Store(0)
	s.stats.sent.Store(0)
	s.stats.events.Store(0)
	fmt.Fprintln(w, "Server stats reset.")
}

func (s *server) resetConns(w io.Writer) {
	for _, c := range s.connections() {
		c.trace.received.Store(0)
		c.trace.sent.Store(0)
	}
	fmt.Fprintln(w, "Connection stats reset.")
}

// writeDirs writes the size of the tree's files. The tree has no log of its own.
func (s *server) writeDirs(w io.Writer) {
	fmt.Fprintf(w, "datadir_size: %d\nlogdir_size: 0\n", diskUsage(s.site.FS, s.site.Dir))
}

// diskUsage returns the bytes of the files below a path. Files may disappear meanwhile.
func diskUsage(fs vfs.FS, path string) (bytes int64) {
	if info, err := fs.Stat(path); err == nil && !info.IsDir() {
		return info.Size()
	}
	names, _ := fs.List(path)
	for _, name := range names {
		bytes += diskUsage(fs, fs.PathJoin(path, name))
	}
	return bytes
}

// connections returns the connections with a session, the oldest first.
func (s *server) connections() []*conn {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []*conn
	for c := range s.mu.conns {
		if c.attached || c.local {
			all = append(all, c)
		}
	}
	slices.SortFunc(all, func(a, b *conn) int { return a.trace.begin.Compare(b.trace.begin) })
	return all
}

// member returns the id of this node as a member, 0 if it is none.
func (s *server) member() uint64 {
	self, _ := s.spec().Member(s.site.NodeKey)
	return self.ID
}

func (s *server) spec() consensus.Spec {
	segments := s.site.Segments()
	return segments[len(segments)-1].Spec
}

func (c *conn) writeMode(w io.Writer) {
	mode := "rw"
	if c.readOnlyMode() {
		mode = "ro"
	}
	fmt.Fprint(w, mode)
}
