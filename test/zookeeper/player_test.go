package zookeeper

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"ledgerd/test/internal/zookeeper"
)

// A player plays a script on one cluster.
type player struct {
	servers []string // addresses
	root    string   // path below which the script works
	conns   [sessions]*zookeeper.Conn
	owners  map[int64]string // names of the sessions, by id
	changes []int64          // zxids of the script's writes
}

// play returns what the servers answered to each step, with the events that the step caused in all
// sessions. Ids and times are masked, and a zxid is replaced by its rank among the zxids of the script.
func (p *player) play(script []step) ([]string, error) {
	p.owners = make(map[int64]string)
	for i := range p.conns {
		if err := p.begin(i, zookeeper.Session{}); err != nil {
			return nil, err
		}
		defer func() { _ = p.conns[i].End() }()
	}
	if _, err := p.conns[0].Create(p.root, nil, 0); err != nil {
		return nil, fmt.Errorf("create %s: %w", p.root, err)
	}
	if _, err := p.settle(); err != nil { // the servers of the other sessions may not have the root yet
		return nil, err
	}
	var answers []string
	for len(script) > 0 {
		n := 1
		for n < len(script) && script[n].follows(script[n-1]) {
			n++
		}
		more, err := p.steps(script[:n])
		if err != nil {
			return nil, fmt.Errorf("%v: %w", script[:n], err)
		}
		answers, script = append(answers, more...), script[n:]
	}
	return rank(answers), nil
}

// begin connects a session to a server.
func (p *player) begin(i int, s zookeeper.Session) error {
	s.Timeout = 20 * time.Second
	c, err := zookeeper.Connect(p.servers[i%len(p.servers)], s)
	if err != nil {
		return err
	}
	p.conns[i] = c
	if p.owners[c.Session.ID] == "" {
		p.owners[c.Session.ID] = fmt.Sprintf("session %d of %d", i, len(p.owners))
	}
	return nil
}

// pipeline sends all requests of a session before it reads the answers. Each answer comes with the
// events before it.
func (p *player) pipeline(session int, steps []step) ([]string, error) {
	c, xids, answers := p.conns[session], make([]int32, len(steps)), make([]string, len(steps))
	for i, s := range steps {
		xids[i], _ = c.Send(s.op, s.body(p)) // after an error, Receive fails too
	}
	for i, s := range steps {
		a, err := c.Receive(xids[i])
		if err != nil {
			answers[i] = "the connection ended"
			return answers, p.begin(session, c.Session)
		}
		answers[i] = p.events(a) + p.answer(s.op, a)
	}
	return answers, nil
}

// steps plays a step with those that follow it at once.
func (p *player) steps(steps []step) (answers []string, err error) {
	s, c := steps[0], p.conns[steps[0].session]
	switch answers = []string{""}; s.op {
	case opRenew:
		err = errors.Join(c.End(), p.begin(s.session, zookeeper.Session{}))
	case opReconnect:
		c.Drop()
		err = p.begin(s.session, c.Session)
	default:
		answers, err = p.pipeline(s.session, steps)
	}
	if err != nil {
		return nil, err
	}
	events, err := p.settle()
	for i, text := range events {
		if s.op == opRenew { // ZooKeeper removes the nodes of a session in the order of a hash table
			lines := strings.SplitAfter(text, "\n")
			slices.Sort(lines)
			text = strings.Join(lines, "")
		}
		if text != "" {
			answers[len(steps)-1] += fmt.Sprintf("\n  session %d: %s", i, strings.TrimSpace(text))
		}
	}
	return answers, err
}

// settle returns the events that the sessions have not received yet. They must arrive before a read
// that shows the changes.
func (p *player) settle() (events [sessions]string, err error) {
	var sent [sessions][2]int32
	for i, c := range p.conns {
		if sent[i][0], err = c.Send(zookeeper.OpSync, zookeeper.Request(nil).Text(p.root)); err != nil {
			return events, err
		}
		if sent[i][1], err = c.Send(zookeeper.OpExists, zookeeper.Request(nil).Text("/").Bool(false)); err != nil {
			return events, err
		}
	}
	for i, c := range p.conns {
		for _, xid := range sent[i] {
			a, err := c.Receive(xid)
			if err != nil {
				return events, fmt.Errorf("session %d after the step: %w", i, err)
			}
			events[i] += p.events(a)
		}
	}
	return events, nil
}

func (p *player) events(a zookeeper.Answer) string {
	var out strings.Builder
	for _, e := range a.Events {
		fmt.Fprintf(&out, "event %d %d %q zxid=%s\n", e.Type, e.State, strings.TrimPrefix(e.Path, p.root), zxid(e.Zxid))
	}
	return out.String()
}

// answer writes all fields of an answer, and bytes that do not belong there.
func (p *player) answer(op zookeeper.Op, a zookeeper.Answer) string {
	r := &zookeeper.Reader{Rest: a.Body}
	text := fmt.Sprintf("code %d", a.Code)
	if a.Code == zookeeper.OK {
		text += p.fields(op, r)
		if op == zookeeper.OpCreate || op == zookeeper.OpDelete || op == zookeeper.OpSetData || op == zookeeper.OpMulti || op == zookeeper.OpCreate2 {
			p.changes = append(p.changes, a.Zxid)
			text += " zxid=" + zxid(a.Zxid)
		}
	}
	if len(r.Rest) != 0 || r.Err != nil {
		text += fmt.Sprintf(" [%x left, %v]", r.Rest, r.Err)
	}
	return text
}

func (p *player) fields(op zookeeper.Op, r *zookeeper.Reader) string {
	switch op {
	case zookeeper.OpCreate, zookeeper.OpSync:
		return fmt.Sprintf(" %q", p.below(r.Text()))
	case zookeeper.OpCreate2, zookeeper.OpCreateContainer, zookeeper.OpCreateTTL:
		return fmt.Sprintf(" %q %s", p.below(r.Text()), p.stat(r))
	case zookeeper.OpExists, zookeeper.OpSetData, zookeeper.OpSetACL:
		return " " + p.stat(r)
	case zookeeper.OpGetData:
		return fmt.Sprintf(" %#v %s", r.Buffer(), p.stat(r))
	case zookeeper.OpGetACL:
		return fmt.Sprintf(" %v %s", r.ACL(), p.stat(r))
	case zookeeper.OpGetChildren, zookeeper.OpGetEphemerals:
		return fmt.Sprintf(" %q", p.set(r))
	case zookeeper.OpGetChildren2:
		return fmt.Sprintf(" %q %s", p.set(r), p.stat(r))
	case zookeeper.OpCountAllChildren:
		return fmt.Sprintf(" %d", r.Int())
	case zookeeper.OpWhoAmI:
		var clients []string
		for n := r.Int(); n > 0 && r.Err == nil; n-- {
			clients = append(clients, r.Text()+" "+r.Text())
		}
		slices.Sort(clients)
		return fmt.Sprintf(" %q", clients)
	case zookeeper.OpMulti, zookeeper.OpMultiRead:
		return p.results(r)
	}
	return ""
}

// results writes the answers to the parts of a multi.
func (p *player) results(r *zookeeper.Reader) string {
	var out strings.Builder
	for r.Err == nil {
		op, done, code := zookeeper.Op(r.Int()), r.Bool(), r.Int()
		fmt.Fprintf(&out, " (%d %v %d", op, done, code)
		if done {
			break
		}
		if op == -1 {
			fmt.Fprintf(&out, " error %d)", r.Int())
			continue
		}
		out.WriteString(p.fields(op, r) + ")")
	}
	return out.String()
}

func (p *player) below(path string) string { return strings.TrimPrefix(path, p.root) }

// set returns a list whose order has no meaning.
func (p *player) set(r *zookeeper.Reader) []string {
	names := r.Texts()
	for i, name := range names {
		names[i] = p.below(name)
	}
	slices.Sort(names)
	return names
}

func (p *player) stat(r *zookeeper.Reader) string {
	s := r.Stat()
	owner, ok := p.owners[s.EphemeralOwner]
	if !ok {
		owner = fmt.Sprintf("%#x", uint64(s.EphemeralOwner))
	}
	text := fmt.Sprintf("{czxid=%s mzxid=%s pzxid=%s versions=%d,%d,%d owner=%s length=%d children=%d", zxid(s.Czxid), zxid(s.Mzxid), zxid(s.Pzxid),
		s.Version, s.Cversion, s.Aversion, owner, s.DataLength, s.NumChildren)
	if s.Ctime > s.Mtime || time.Since(time.UnixMilli(s.Ctime)).Abs() > time.Hour {
		text += fmt.Sprintf(" ctime=%d mtime=%d", s.Ctime, s.Mtime)
	}
	return text + "}"
}

// zxid writes a zxid so that rank finds it.
func zxid(v int64) string { return fmt.Sprintf("<%016x>", uint64(v)) }

var zxids = regexp.MustCompile(`<[0-9a-f]{16}>`)

// rank replaces each zxid by its rank.
func rank(answers []string) []string {
	all := zxids.FindAllString(strings.Join(answers, "\n"), -1)
	slices.Sort(all)
	all = slices.Compact(all)
	ranked := make([]string, len(answers))
	for i, answer := range answers {
		ranked[i] = zxids.ReplaceAllStringFunc(answer, func(zxid string) string {
			r, _ := slices.BinarySearch(all, zxid)
			return strconv.Itoa(r)
		})
	}
	return ranked
}

// before returns the zxid as of some of the script's changes ago.
func (p *player) before(changes int) int64 {
	if changes >= len(p.changes) {
		return 0
	}
	return p.changes[len(p.changes)-1-changes]
}
