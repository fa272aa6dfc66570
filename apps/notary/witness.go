package notary

import (
	"bytes"
	"cmp"
	"context"
	"crypto"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"ledgerd/apps"
	"ledgerd/apps/notary/receipt"
	"ledgerd/consensus/metric"
	"ledgerd/consensus/wait"
)

// An outside witness cosigns a tree only if it extends the last tree that the witness has seen
// (c2sp.org/tlog-witness). It follows any one key that it knows. So only one member sends to each witness: with all
// keys, one liar could send a false extension, and the witness would refuse the true log for good.
const (
	witnessPrefix   = "witness."         // of the parameter witness.NAME=KEY,MEMBER
	intervalParam   = "witness_interval" // the least time between two flagged checkpoints
	defaultInterval = time.Minute

	maxWitnesses   = 16
	witnessPoll    = 500 * time.Millisecond
	witnessTimeout = 10 * time.Second
	witnessRetry   = 3 * time.Second
)

var errInconsistent = errors.New("it knows a tree that this log does not extend, so the history was rewritten or the witness was misled")

// settings is the section of config.toml.
type settings struct {
	Witnesses []string `setting:"witnesses" doc:"Addresses of the witnesses to which this member sends checkpoints, as \"NAME=URL\". The parameter notary.witness.NAME has the witness's key, and names this member."`
}

// CheckSettings refuses an address that is not NAME=URL.
func (s *settings) CheckSettings(bad func(key, format string, args ...any)) {
	for _, entry := range s.Witnesses {
		name, address, _ := strings.Cut(entry, "=")
		if u, err := url.Parse(address); err != nil || !witnessName.MatchString(name) || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
			bad("witnesses", `want "NAME=URL", such as "auditor=https://witness.example.com"`)
		}
	}
}

// url returns the address of a witness, or "".
func (s *settings) url(witness string) string {
	for _, entry := range s.Witnesses {
		if name, address, _ := strings.Cut(entry, "="); name == witness {
			return strings.TrimSuffix(address, "/")
		}
	}
	return ""
}

type witness struct {
	name   string
	key    receipt.Key
	member string // that sends to it
}

var (
	witnessName = regexp.MustCompile(`^[a-z0-9-]{1,64}$`)
	// A policy has the key, and a note its name.
	witnessKey = regexp.MustCompile(`^[!"$-~]{1,200}$`)
)

func parseWitness(name, value string) (witness, error) {
	text, member, found := strings.CutLast(value, ",")
	if !found || !witnessName.MatchString(name) {
		return witness{}, errors.New("want witness.NAME=KEY,MEMBER with a NAME of lower-case letters, digits and dashes")
	}
	key, err := receipt.ParseWitnessKey(text)
	if err != nil || !witnessKey.MatchString(text) || strings.HasPrefix(key.Name(), "ledgerd/") {
		return witness{}, errors.New("want the witness's verifier key for cosignature/v1, such as witness.example.com+1a2b3c4d+BH…, before the comma")
	}
	return witness{name, key, member}, nil
}

// parseWitnesses returns the valid witnesses by ascending name, and the last error.
func parseWitnesses(params map[string]string) (all []witness, last error) {
	for _, param := range slices.Sorted(maps.Keys(params)) {
		if name, found := strings.CutPrefix(param, witnessPrefix); !found || params[param] == "" {
			continue
		} else if w, err := parseWitness(name, params[param]); err != nil {
			last = err
		} else {
			all = append(all, w)
		}
	}
	return all, last
}

func witnessInterval(params map[string]string) time.Duration {
	interval, _ := time.ParseDuration(params[intervalParam])
	return cmp.Or(interval, defaultInterval)
}

// serveWitnesses gets the cosignatures of this member's witnesses, until ctx ends. A slow witness delays no other.
func (n *Notary) serveWitnesses(ctx context.Context, log apps.Log) {
	for ctx.Err() == nil {
		segments := n.env.Segments()
		last, s := segments[len(segments)-1], signersOf(segments, "", n.key())
		n.resetWitnesses()
		var senders sync.WaitGroup
		current, cancel := context.WithCancel(ctx)
		for _, w := range s.witnesses {
			sender := slices.IndexFunc(s.members, func(m signer) bool { return m.member.String() == w.member || !last.Spec.HasAuthors() })
			if sender < 0 {
				n.reportWitness(w, fmt.Errorf("%s is no longer a member; name another one in %s.%s%s", w.member, App, witnessPrefix, w.name))
			} else if sender == s.members.place(n.key()) {
				senders.Go(func() { n.serveWitness(current, log, w, n.env.Params(last.Epoch)) })
			}
		}
		_, _ = n.await(ctx, func(*state) bool { return len(n.env.Segments()) != len(segments) }) // each segment has a mark
		cancel()
		senders.Wait()
	}
}

func (n *Notary) serveWitness(ctx context.Context, log apps.Log, w witness, params map[string]string) {
	var known int64 // the size of the witness's tree, as far as this node knows
	for range wait.Ticks(ctx, witnessPoll) {
		s := n.now()
		flag := s.flagDue(params, uint64(time.Now().UnixMilli()))
		if !flag && (s.Flagged.Size == 0 || s.Flagged.Witnesses[w.key.String()] != "") {
			continue
		}
		err := n.witnessFlagged(ctx, log, w, flag, &known)
		if ctx.Err() == nil && !errors.Is(err, errOvertaken) {
			n.reportWitness(w, err)
		}
		if err != nil {
			_ = wait.Sleep(ctx, witnessRetry)
		}
	}
}

// witnessFlagged flags the latest checkpoint if told to, and appends a witness's cosignature of the flagged one.
func (n *Notary) witnessFlagged(ctx context.Context, log apps.Log, w witness, flag bool, known *int64) (err error) {
	ctx, cancel := context.WithTimeout(ctx, witnessTimeout)
	defer cancel()
	if flag {
		_, err = propose(ctx, log, []byte{flagCommand})
	} else {
		_, err = log.Sync(ctx) // after a restart, the witness may know a later checkpoint than this replica
	}
	s := n.now()
	if err != nil || s.Flagged.Origin != n.signers().origin || s.Flagged.Witnesses[w.key.String()] != "" {
		return err
	}
	signature, err := n.send(ctx, s, w, known)
	if err == nil {
		_, err = propose(ctx, log, slices.Concat(binary.BigEndian.AppendUint64([]byte{cosignatureCommand}, uint64(s.Flagged.Size)), signature, []byte(w.name)))
	}
	return err
}

// send returns a witness's verified cosignature of the flagged checkpoint.
func (n *Notary) send(ctx context.Context, s *state, w witness, known *int64) ([]byte, error) {
	address, c := n.env.Settings.(*settings).url(w.name), &s.Flagged
	if address == "" {
		return nil, fmt.Errorf("add \"%s=URL\" to notary.witnesses in this node's config.toml, and restart the node", w.name)
	}
	text, key := c.text(), receipt.LogKey(c.Origin, n.key())
	signature, err := n.env.NoteKey.Sign(nil, text, crypto.Hash(0))
	if err != nil {
		return nil, err
	}
	for range 2 { // the first answer may only have the witness's size
		request := fmt.Appendf(nil, "old %d\n", *known)
		if *known > 0 {
			path, err := tlog.ProveTree(c.Size, *known, n.read(s).hashes(ctx))
			if err != nil {
				return nil, err
			}
			for _, hash := range path {
				request = fmt.Appendln(request, hash)
			}
		}
		status, answer, err := post(ctx, address+"/add-checkpoint", fmt.Appendf(request, "\n%s\n%s", text, key.Line(signature)))
		size, sizeErr := strconv.ParseInt(strings.TrimSpace(string(answer)), 10, 64)
		switch {
		case err != nil:
			return nil, err
		case status == http.StatusOK:
			*known = c.Size
			signed, err := note.Open(slices.Concat(text, []byte("\n"), answer), note.VerifierList(w.key))
			if err != nil || !cosigns(w.key, text, receipt.SignatureOf(signed.Sigs[0])) {
				return nil, fmt.Errorf("its answer has no cosignature of the key %v", w.key)
			}
			return receipt.SignatureOf(signed.Sigs[0]), nil
		case status == http.StatusConflict && sizeErr == nil && size >= 0 && size <= c.Size && size != *known:
			*known = size
		case status == http.StatusConflict && sizeErr == nil, status == http.StatusUnprocessableEntity:
			return nil, errInconsistent
		case status == http.StatusNotFound, status == http.StatusForbidden:
			return nil, fmt.Errorf("it does not know this log (status %d); register the origin %s with the key %v there", status, c.Origin, key)
		default:
			return nil, fmt.Errorf("it answers with status %d", status)
		}
	}
	return nil, errors.New("the size of its tree changes; only one member may send to it")
}

// post returns the status and the start of the answer. Its errors lack the URL, which may have a password.
func post(ctx context.Context, address string, body []byte) (status int, answer []byte, err error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, address, bytes.NewReader(body))
	if err != nil {
		return 0, nil, errors.New("its URL is malformed")
	}
	request.Close = true // the next request is a minute away
	client := http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	response, err := client.Do(request)
	if err != nil {
		return 0, nil, errors.Unwrap(err)
	}
	defer response.Body.Close()
	answer, err = io.ReadAll(io.LimitReader(response.Body, receipt.MaxCheckpointBytes))
	return response.StatusCode, answer, err
}

func (n *Notary) resetWitnesses() {
	n.witnessUp.Reset()
	n.inconsistent.Reset()
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mu.witnesses = make(map[string]error)
}

// reportWitness shows the outcome of a request in the metrics and the status, and logs each new failure.
func (n *Notary) reportWitness(w witness, err error) {
	n.mu.Lock()
	before := n.mu.witnesses[w.name]
	if err == nil {
		delete(n.mu.witnesses, w.name)
	} else if !errors.Is(before, errInconsistent) { // which only a cosignature refutes
		n.mu.witnesses[w.name] = err
	}
	n.mu.Unlock()
	failures := n.witnessFailures.WithLabelValues(w.name)
	if n.witnessUp.WithLabelValues(w.name).Set(metric.Bool(err == nil)); err == nil {
		n.inconsistent.WithLabelValues(w.name).Set(0)
		return
	}
	failures.Inc()
	if errors.Is(err, errInconsistent) && !errors.Is(before, errInconsistent) {
		n.inconsistent.WithLabelValues(w.name).Set(1)
		n.env.Logger.Error("a witness refuses the log as inconsistent", "witness", w.name, "err", err)
	} else if before == nil {
		n.env.Logger.Warn("a witness does not cosign", "witness", w.name, "err", err)
	}
}
