package main

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/ethereum/go-ethereum/common/hexutil"
	"github.com/spf13/cobra"

	"ledgerd/consensus"
	"ledgerd/ledger"
	"ledgerd/node/home"
	"ledgerd/rpc/jsonrpc"
)

// clientFlags say how a command connects to nodes.
type clientFlags struct {
	secret                 string // file; "": none
	tlsCA, tlsCert, tlsKey string // files; "": none
	timeout                time.Duration
}

func (f *clientFlags) addTo(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringVar(&f.secret, "jwt-secret", "", "`FILE` with the node's rpc.jwt_secret, if it has one")
	flags.StringVar(&f.tlsCA, "tls-ca", "", "`FILE` with the authorities of the node's certificate, in PEM; default: the system's")
	flags.StringVar(&f.tlsCert, "tls-cert", "", "`FILE` with a certificate, in PEM, if the node has rpc.client_ca")
	flags.StringVar(&f.tlsKey, "tls-key", "", "`FILE` with the key of --tls-cert, in PEM")
	flags.DurationVar(&f.timeout, "timeout", 10*time.Second, "time to wait for each answer of the node")
}

// options reads the files that the flags name, for requests to urls.
func (f *clientFlags) options(urls ...string) (opts jsonrpc.ClientOptions, err error) {
	for _, url := range urls {
		switch url := jsonrpc.HTTPURL(url); {
		case strings.HasPrefix(url, "https://"):
		case !strings.HasPrefix(url, "http://"):
			return opts, usagef("--rpc %q: want a URL, such as http://127.0.0.1:8545", url)
		case f.tlsCA != "" || f.tlsCert != "":
			return opts, usagef("--rpc %q: --tls-ca and --tls-cert need a URL that begins with https://", url)
		}
	}
	opts = jsonrpc.ClientOptions{Timeout: f.timeout, TLS: &tls.Config{MinVersion: tls.VersionTLS12}}
	if f.tlsCA != "" {
		pem, err := os.ReadFile(f.tlsCA)
		if err != nil {
			return opts, usagef("--tls-ca: %w", err)
		}
		if opts.TLS.RootCAs = x509.NewCertPool(); !opts.TLS.RootCAs.AppendCertsFromPEM(pem) {
			return opts, usagef("--tls-ca: %s has no certificate", f.tlsCA)
		}
	}
	if f.tlsCert != "" || f.tlsKey != "" {
		pair, err := tls.LoadX509KeyPair(f.tlsCert, f.tlsKey)
		if err != nil {
			return opts, usagef("--tls-cert and --tls-key: %w", err)
		}
		opts.TLS.Certificates = []tls.Certificate{pair}
	}
	if f.secret != "" {
		opts.JWTSecret, err = home.ReadJWTSecret(f.secret)
	}
	return opts, err
}

// logFlags are the common flags of the commands that ask one node.
type logFlags struct {
	clientFlags
	url  string
	json bool
}

func (f *logFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.url, "rpc", "http://127.0.0.1:8545", "`URL` of the node")
	cmd.Flags().BoolVar(&f.json, "json", false, "print JSON")
	f.addTo(cmd)
}

// logClient asks a node.
type logClient struct{ *jsonrpc.Client }

func (f *logFlags) dial() (*logClient, error) {
	opts, err := f.options(f.url)
	if err != nil {
		return nil, err
	}
	return &logClient{jsonrpc.NewClient(f.url, opts)}, nil
}

// chain returns the chain of segments, which a request for the next segment builds on.
func (c *logClient) chain(ctx context.Context) ([]consensus.Segment, error) {
	var answers []logSegmentAnswer
	if err := c.Call(ctx, &answers, "log_segments"); err != nil {
		return nil, err
	}
	var chain []consensus.Segment
	for _, a := range answers {
		seg, err := a.segment()
		if err != nil {
			return nil, fmt.Errorf("log_segments: this version does not understand the answer of the node: %w", err)
		}
		chain = append(chain, seg)
	}
	if len(chain) == 0 {
		return nil, errors.New("log_segments: the node returned no segment")
	}
	return chain, nil
}

// clock returns the time of the newest entry, or 0 if the node has no entry.
func (c *logClient) clock(ctx context.Context, tail hexutil.Uint64) (uint64, error) {
	var status struct{ Trimmed hexutil.Uint64 }
	if err := c.Call(ctx, &status, "log_status"); err != nil || tail <= status.Trimmed+1 {
		return 0, err
	}
	var entries []logEntryAnswer
	if err := c.Call(ctx, &entries, "log_read", tail-1, tail); err != nil || len(entries) == 0 {
		return 0, err
	}
	return uint64(entries[0].MilliTimestamp), nil
}

// answer calls a method and prints the answer. With --json it prints the answer unchanged,
// otherwise it decodes the answer and calls text.
func answer[T any](c console, cmd *cobra.Command, f *logFlags, method string, text func(io.Writer, T)) error {
	client, err := f.dial()
	if err != nil {
		return err
	}
	defer client.Close()
	var raw json.RawMessage
	if err := client.Call(cmd.Context(), &raw, method); err != nil {
		return err
	}
	var v T
	if err := json.Unmarshal(raw, &v); err != nil {
		return fmt.Errorf("%s: this version does not understand the answer of the node: %w", method, err)
	}
	return c.print(f.json, raw, func(w io.Writer) { text(w, v) })
}

func (c console) log() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "log",
		Short: "Show and reconfigure the shared log of a running network",
		Example: `  ledgerd log status --rpc http://127.0.0.1:8545
  ledgerd log reconfigure --remove bank-b --key admin.key
  ledgerd log read --from 1 --limit 10 --json`,
	}
	cmd.AddCommand(c.logStatus(), c.logSegments(), c.logMembers(), c.logTail(), c.logRead(), c.logReconfigure(), c.logRecover())
	return cmd
}

// The answers of the log_ namespace, with the fields that the commands use. Positions are
// quantities.
type (
	logStatusAnswer struct {
		Network hexutil.Bytes
		Epoch   hexutil.Uint64
		Base    hexutil.Uint64
		Engine  string
		Role    string
		Tail    hexutil.Uint64
		Trimmed hexutil.Uint64
		Applied hexutil.Uint64
		Apps    []struct {
			Name    string
			Applied hexutil.Uint64
			Problem string
			Params  map[string]string
		}
		HeadBlock  hexutil.Uint64
		HeadHash   hexutil.Bytes
		Checkpoint string
		Loglet     logletAnswer
		Prepared   []hexutil.Bytes
		Dissent    []struct {
			Name string
			LSN  hexutil.Uint64
		}
		Notice  string
		Problem string
	}
	logletAnswer struct {
		State   string
		Leads   bool
		Leader  string
		Quorum  hexutil.Uint64
		Members []struct {
			Name    string
			State   string
			Applied hexutil.Uint64
			Detail  string
		}
		Problem string
		Warning string
		Detail  map[string]string
	}
	logSegmentAnswer struct {
		Network    hexutil.Bytes
		Epoch      hexutil.Uint64
		Base       hexutil.Uint64
		End        *hexutil.Uint64
		Engine     string
		Faults     consensus.FaultModel
		Params     map[string]string
		Members    []logMemberAnswer
		Admins     []hexutil.Bytes
		AdminNames []string
		Threshold  int
		Banned     []hexutil.Bytes
		Apps       map[string]hexutil.Bytes
	}
	logMemberAnswer struct {
		ID           hexutil.Uint64
		Name         string
		NodeKey      hexutil.Bytes
		ConsensusKey hexutil.Bytes
		PeerAddress  string
		EngineData   map[string]string
	}
	logMemberStatusAnswer struct {
		logMemberAnswer
		Epoch     *hexutil.Uint64
		InSegment bool
		Reachable bool
		MayStop   bool
		Banned    bool
	}
	logEntryAnswer struct {
		LSN            hexutil.Uint64
		Epoch          hexutil.Uint64
		MilliTimestamp hexutil.Uint64
		App            string
		Payload        *hexutil.Bytes
		PayloadHash    hexutil.Bytes
		Digest         hexutil.Bytes
	}
)

// segment converts the answer into a segment. It validates the spec, because administrators will
// sign a request that builds on it.
func (a logSegmentAnswer) segment() (consensus.Segment, error) {
	seg := consensus.Segment{
		Epoch: consensus.Epoch(a.Epoch), Base: consensus.LSN(a.Base),
		Spec: consensus.Spec{Engine: a.Engine, Faults: a.Faults, Params: a.Params, Threshold: a.Threshold},
	}
	for name, params := range a.Apps {
		if seg.Spec.Apps == nil {
			seg.Spec.Apps = make(map[string][]byte)
		}
		seg.Spec.Apps[name] = params
	}
	if len(a.Network) != len(seg.Network) {
		return seg, fmt.Errorf("a network id of %d bytes", len(a.Network))
	}
	copy(seg.Network[:], a.Network)
	for _, m := range a.Members {
		seg.Spec.Members = append(seg.Spec.Members, consensus.Member{
			ID: uint64(m.ID), Name: m.Name, NodeKey: ed25519.PublicKey(m.NodeKey), ConsensusKey: ed25519.PublicKey(m.ConsensusKey),
			PeerAddress: m.PeerAddress, EngineData: m.EngineData,
		})
	}
	for _, k := range a.Admins {
		seg.Spec.Admins = append(seg.Spec.Admins, ed25519.PublicKey(k))
	}
	for _, k := range a.Banned {
		seg.Spec.Banned = append(seg.Spec.Banned, ed25519.PublicKey(k))
	}
	if slices.ContainsFunc(a.AdminNames, func(name string) bool { return name != "" }) {
		seg.Spec.AdminNames = a.AdminNames
	}
	return seg, seg.Spec.Validate()
}

func (c console) logStatus() *cobra.Command {
	var f logFlags
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show the state of the log, its engine and the ledger",
		Long: `Shows the state of the log on the asked node. If the engine has members, it also shows the leader, the size of a quorum
and the missing members. For each member, BEHIND is the number of entries that it lacks compared with the most advanced
member.`,
		Example: "  ledgerd log status --rpc http://127.0.0.1:8545 --json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return answer(c, cmd, &f, "log_status", func(w io.Writer, s logStatusAnswer) {
				t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
				fmt.Fprintf(t, "network\t%x\n", []byte(s.Network))
				fmt.Fprintf(t, "engine\t%s (%s)\n", s.Engine, s.Loglet.State)
				fmt.Fprintf(t, "epoch\t%d, from lsn %d; this node %s\n", s.Epoch, s.Base, s.Role)
				fmt.Fprintf(t, "checkpoint\t%s\n", s.Checkpoint)
				for _, identity := range s.Prepared {
					fmt.Fprintf(t, "prepared\t%x\n", []byte(identity))
				}
				fmt.Fprintf(t, "tail\t%d\n", s.Tail)
				fmt.Fprintf(t, "trimmed\t%d\n", s.Trimmed)
				fmt.Fprintf(t, "applied\t%d\n", s.Applied)
				for _, app := range s.Apps {
					if app.Problem != "" {
						fmt.Fprintf(t, "application\t%s has stopped at lsn %d: %s\n", app.Name, app.Applied, app.Problem)
					} else if app.Name != ledger.App {
						fmt.Fprintf(t, "application\t%s, applied %d\n", app.Name, app.Applied)
					}
					for _, name := range slices.Sorted(maps.Keys(app.Params)) {
						fmt.Fprintf(t, "parameter\t%s.%s=%s\n", app.Name, name, app.Params[name])
					}
				}
				fmt.Fprintf(t, "head\tblock %d %s\n", s.HeadBlock, s.HeadHash)
				if s.Notice != "" {
					fmt.Fprintf(t, "notice\t%s\n", s.Notice)
				}
				for _, d := range s.Dissent {
					fmt.Fprintf(t, "dissent\t%s claims another history at lsn %d\n", d.Name, d.LSN)
				}
				if s.Problem != "" {
					fmt.Fprintf(t, "problem\t%s\n", s.Problem)
				}
				s.Loglet.print(t)
				t.Flush()
				s.Loglet.printMembers(w)
			})
		},
	}
	f.add(cmd)
	return cmd
}

// print prints the leader, the size of a quorum, the members' states and the engine's details.
func (a logletAnswer) print(w io.Writer) {
	if a.Problem != "" {
		fmt.Fprintf(w, "problem\t%s\n", a.Problem)
	}
	if a.Warning != "" {
		fmt.Fprintf(w, "warning\t%s\n", a.Warning)
	}
	if len(a.Members) > 0 {
		leader := cmp.Or(a.Leader, "unknown")
		if a.Leads {
			leader += " (this node)"
		}
		fmt.Fprintf(w, "leader\t%s\n", leader)
		states := make(map[string][]string)
		for _, m := range a.Members {
			states[m.State] = append(states[m.State], m.Name)
		}
		fmt.Fprintf(w, "quorum\t%d of %d", a.Quorum, len(a.Members))
		for _, state := range slices.Sorted(maps.Keys(states)) { // disk hangs, missing, present, unknown
			fmt.Fprintf(w, "; %s: %s", state, strings.Join(states[state], ", "))
		}
		fmt.Fprintln(w)
	}
	var details []string
	for _, about := range slices.Sorted(maps.Keys(a.Detail)) {
		details = append(details, about+" "+a.Detail[about])
	}
	if len(details) > 0 {
		fmt.Fprintf(w, "detail\t%s\n", strings.Join(details, ", "))
	}
}

// printMembers prints how many entries each member is behind.
func (a logletAnswer) printMembers(w io.Writer) {
	if len(a.Members) == 0 {
		return
	}
	var first hexutil.Uint64 // the most that any member has applied
	for _, m := range a.Members {
		first = max(first, m.Applied)
	}
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "\nMEMBER\tSTATE\tAPPLIED\tBEHIND\tDETAIL\n")
	for _, m := range a.Members {
		switch {
		case m.State != consensus.MemberPresent:
			fmt.Fprintf(t, "%s\t%s\t-\t-\t-\n", m.Name, m.State)
			continue
		case m.Name == a.Leader:
			m.State = "leads"
		default:
			m.State = "follows"
		}
		fmt.Fprintf(t, "%s\t%s\t%d\t%d\t%s\n", m.Name, m.State, m.Applied, first-m.Applied, cmp.Or(m.Detail, "-"))
	}
	t.Flush()
}

func (c console) logSegments() *cobra.Command {
	var f logFlags
	cmd := &cobra.Command{
		Use:     "segments",
		Short:   "Show the chain of segments, oldest first",
		Example: "  ledgerd log segments --rpc http://127.0.0.1:8545",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return answer(c, cmd, &f, "log_segments", func(w io.Writer, segments []logSegmentAnswer) {
				t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
				fmt.Fprintf(t, "EPOCH\tENGINE\tFIRST LSN\tLAST LSN\tMEMBERS\n")
				for _, s := range segments {
					last := "-"
					if s.End != nil {
						last = fmt.Sprint(uint64(*s.End) - 1)
					}
					fmt.Fprintf(t, "%d\t%s\t%d\t%s\t%s\n", s.Epoch, s.Engine, s.Base, last, s.members())
				}
				t.Flush()
			})
		},
	}
	f.add(cmd)
	return cmd
}

func (c console) logMembers() *cobra.Command {
	var f logFlags
	cmd := &cobra.Command{
		Use:   "members",
		Short: "Show the members of the log, and which former members may be turned off",
		Long: `Shows the members of the last segment and of earlier segments. The asked node contacts all of them. A node that orders
alone with the local engine may have no members.

  orders             the node is a member of the last segment
  may be turned off  a former member; a quorum of the current members has all earlier entries
  still needed       a former member; the current members lack entries or do not answer: do not turn it off
  banned             the node may not connect to the others; includes nodes that never were members

EPOCH is the last epoch that the node knows. "-" means that it does not answer.`,
		Example: "  ledgerd log members --rpc http://127.0.0.1:8545 --json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return answer(c, cmd, &f, "log_members", func(w io.Writer, members []logMemberStatusAnswer) {
				t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
				fmt.Fprintf(t, "MEMBER\tEPOCH\tSTATE\tADDRESS\tNODE KEY\n")
				for _, m := range members {
					epoch := "-"
					if m.Epoch != nil {
						epoch = fmt.Sprint(uint64(*m.Epoch))
					}
					fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%x\n", m.Name, epoch, m.state(), m.PeerAddress, []byte(m.NodeKey))
				}
				t.Flush()
			})
		},
	}
	f.add(cmd)
	return cmd
}

// members lists the members' names.
func (a logSegmentAnswer) members() string {
	if len(a.Members) == 0 {
		return "-" // the local engine's node orders alone
	}
	names := make([]string, len(a.Members))
	for i, m := range a.Members {
		names[i] = m.Name
	}
	return strings.Join(names, ", ")
}

func (m logMemberStatusAnswer) state() string {
	switch {
	case m.Banned:
		return "banned"
	case m.InSegment:
		return "orders"
	case m.MayStop:
		return "may be turned off"
	}
	return "still needed"
}

func (c console) logTail() *cobra.Command {
	var f logFlags
	cmd := &cobra.Command{
		Use:     "tail",
		Short:   "Print the first unwritten LSN",
		Long:    "Prints the first unwritten LSN. All entries that were acknowledged before, on any node, are below it.",
		Example: "  ledgerd log tail --rpc http://127.0.0.1:8545",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return answer(c, cmd, &f, "log_tail", func(w io.Writer, tail hexutil.Uint64) { fmt.Fprintf(w, "%d\n", tail) })
		},
	}
	f.add(cmd)
	return cmd
}

// readFlags are those of `ledgerd log read`.
type readFlags struct {
	logFlags
	from, to uint64
	limit    uint64
	payload  bool
}

func (c console) logRead() *cobra.Command {
	var f readFlags
	cmd := &cobra.Command{
		Use:   "read",
		Short: "Print entries of the log",
		Long: `Prints the entries from --from to --to, without --to itself (default: the tail), at most --limit of them. With --json
it prints one entry per line, with its payload.`,
		Example: `  ledgerd log read --from 1 --limit 10
  ledgerd log read --from 100 --to 200 --json | jq .digest`,
		RunE: func(cmd *cobra.Command, _ []string) error { return c.runLogRead(cmd.Context(), f) },
	}
	f.add(cmd)
	cmd.Flags().Uint64Var(&f.from, "from", 1, "first LSN")
	cmd.Flags().Uint64Var(&f.to, "to", 0, "LSN after the last; 0 is the tail")
	cmd.Flags().Uint64Var(&f.limit, "limit", 100, "maximum number of entries; 0: no limit")
	cmd.Flags().BoolVar(&f.payload, "payload", false, "also print payloads in text output")
	return cmd
}

// runLogRead reads the entries. The limits of the node may require several requests.
func (c console) runLogRead(ctx context.Context, f readFlags) error {
	if f.from == 0 || f.to != 0 && f.to < f.from {
		return usagef("--from %d --to %d: LSNs start at 1, and --to must not be below --from", f.from, f.to)
	}
	client, err := f.dial()
	if err != nil {
		return err
	}
	defer client.Close()
	end := f.to
	if end == 0 {
		var tail hexutil.Uint64
		if err := client.Call(ctx, &tail, "log_tail"); err != nil {
			return err
		}
		end = uint64(tail)
	}
	if f.limit > 0 && f.limit < math.MaxUint64-f.from {
		end = min(end, f.from+f.limit)
	}
	for next := f.from; next < end; {
		var entries []json.RawMessage
		if err := client.Call(ctx, &entries, "log_read", hexutil.Uint64(next), hexutil.Uint64(end)); err != nil {
			return err
		}
		if len(entries) == 0 {
			return fmt.Errorf("log_read: the node returned no entry at lsn %d", next)
		}
		for _, raw := range entries {
			if err := c.printEntry(f, raw); err != nil {
				return err
			}
		}
		next += uint64(len(entries))
	}
	return nil
}

// printEntry writes one entry as a line.
func (c console) printEntry(f readFlags, raw json.RawMessage) error {
	if f.json {
		_, err := fmt.Fprintf(c.stdout, "%s\n", raw)
		return err
	}
	var e logEntryAnswer
	if err := json.Unmarshal(raw, &e); err != nil {
		return fmt.Errorf("log_read: this version does not understand the answer of the node: %w", err)
	}
	at := time.UnixMilli(int64(e.MilliTimestamp)).UTC().Format("2006-01-02T15:04:05.000Z")
	size := "dropped"
	if e.Payload != nil {
		size = strconv.Itoa(len(*e.Payload))
	}
	_, err := fmt.Fprintf(c.stdout, "lsn=%d epoch=%d time=%s app=%s bytes=%s digest=%x", e.LSN, e.Epoch, at, e.App, size, []byte(e.Digest))
	if f.payload && e.Payload != nil {
		_, err = fmt.Fprintf(c.stdout, " payload=%s", hex.EncodeToString(*e.Payload))
	}
	fmt.Fprintln(c.stdout)
	return err
}
