package zookeeper

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/apps/kit/share"
	"ledgerd/apps/zookeeper/jute"
	"ledgerd/consensus"
)

// The tree's part of an atomic commit is a multi request without a session, so it has no ephemeral nodes.

// An operation is an element of a client's request for a part.
type operation struct {
	Op         string  `json:"op"` // create, set, delete or check
	Path       string  `json:"path"`
	Data       *string `json:"data"`
	DataBase64 []byte  `json:"dataBase64"`
	Version    *int32  `json:"version"` // nil: any
	// Mzxid, of a check, is the node's mzxid before the part; 0: there is no such node. Unlike a version,
	// it shows that a node was deleted and created again.
	Mzxid      *int64 `json:"mzxid"`
	Sequential bool   `json:"sequential"`
	Ephemeral  bool   `json:"ephemeral"`
	ACL        []struct {
		Scheme, ID string
		Perms      int32
	} `json:"acl"` // of a new node; nil: open to all
}

// MakePart implements apps.PartKind.Make. The request is a list of operations.
func MakePart(ctx context.Context, app apps.App, log apps.Log, request []byte) ([]byte, error) {
	var ops []operation
	if err := apps.DecodeRequest(request, &ops); err != nil {
		return nil, err
	} else if len(ops) == 0 {
		return nil, apps.Classify(consensus.ErrInvalid, errNoOperation)
	}
	var reads, multi jute.Writer
	count := int32(0)
	for _, op := range ops {
		if err := op.check(); err != nil {
			return nil, apps.Classify(consensus.ErrInvalid, fmt.Errorf("%.16s %.200q: %w", op.Op, op.Path, err))
		}
		if op.Mzxid == nil {
			op.encode(&multi)
			continue
		}
		reads.String(op.Path)
		reads.Long(*op.Mzxid)
		count++
	}
	multi.MultiHeader(jute.MultiHeader{Type: jute.OpError, Done: true, Err: -1})
	if !Allows(access.ClientOf(ctx).Policy(App), jute.OpMulti, multi) {
		return nil, fmt.Errorf("%w: a path is outside the client's rights or an organisation's policy", access.ErrDenied)
	}
	w, ids := jute.Writer{commandPart}, IDsOf(access.ClientOf(ctx))
	if err := checkLimit(ctx, app, log, ids, multi); err != nil {
		return nil, err
	}
	writeIDs(&w, ids)
	w.Int(count)
	w = append(w, reads...)
	w.Buffer(multi)
	return w, nil
}

// checkLimit refuses a part beyond the client's own quota, which Apply does not know. app has the methods
// of a Store.
func checkLimit(ctx context.Context, app apps.App, log apps.Log, ids []jute.ID, multi []byte) error {
	from := share.AtPort(access.ClientOf(ctx), App)
	if from.Limit == 0 {
		return nil
	}
	if _, err := log.Sync(ctx); err != nil {
		return err
	}
	r := app.(interface{ Try(Trial) *Refusal }).Try(Trial{From: from, IDs: ids, Op: jute.OpMulti, Record: multi, Quota: log.Quota()})
	if r != nil && r.Param == apps.QuotaParam {
		log.Refused(ctx, r.Param)
		return apps.ErrQuota
	}
	return nil
}

var (
	errNoOperation = errors.New("want a list of operations")
	errEphemeral   = errors.New("an atomic commit has no session, so it creates no ephemeral node")
	operations     = map[string]jute.Op{"create": jute.OpCreate, "set": jute.OpSetData, "delete": jute.OpDelete, "check": jute.OpCheck}
)

func (o operation) check() error {
	op, known := operations[o.Op]
	path, hasData := o.Path, o.Data != nil || o.DataBase64 != nil
	if o.Sequential {
		path += "0"
	}
	switch {
	case !known:
		return errors.New("want the op create, set, delete or check")
	case o.Ephemeral:
		return errEphemeral
	case !validPath(path):
		return errors.New("invalid path")
	case o.Data != nil && o.DataBase64 != nil, o.Mzxid != nil && o.Version != nil:
		return errors.New("want only one of data and dataBase64, and only one of version and mzxid")
	case op == jute.OpCreate && o.Version != nil, op != jute.OpCreate && (o.Sequential || o.ACL != nil),
		op != jute.OpCheck && o.Mzxid != nil, op != jute.OpCreate && op != jute.OpSetData && hasData:
		return errors.New("a field belongs to another op")
	}
	return nil
}

// encode appends a checked operation to a multi request.
func (o operation) encode(w *jute.Writer) {
	op, data, version := operations[o.Op], o.DataBase64, cmp.Or(o.Version, new(int32(-1)))
	if o.Data != nil {
		data = append([]byte{}, *o.Data...)
	}
	w.MultiHeader(jute.MultiHeader{Type: op, Err: -1})
	if w.String(o.Path); op == jute.OpCreate || op == jute.OpSetData {
		w.Buffer(data)
	}
	if op != jute.OpCreate {
		w.Int(*version)
		return
	}
	var acl []jute.ACL
	for _, a := range o.ACL {
		acl = append(acl, jute.ACL{Perms: a.Perms, ID: jute.ID{Scheme: a.Scheme, ID: a.ID}})
	}
	if o.ACL == nil {
		acl = openACL
	}
	if w.ACLs(acl); o.Sequential {
		w.Int(jute.PersistentSequential)
	} else {
		w.Int(jute.Persistent)
	}
}

// A read is a node that the client has seen.
type read struct {
	path  string
	mzxid int64
}

// decodePart returns the content of a command.
func decodePart(command []byte) (ids []jute.ID, reads []read, changes []jute.Change, err error) {
	if len(command) == 0 || command[0] != commandPart {
		return nil, nil, nil, jute.ErrMalformed
	}
	r := jute.NewReader(command[1:])
	ids, reads = readIDs(r), make([]read, r.Count(12))
	for i := range reads {
		reads[i] = read{r.String(), r.Long()}
	}
	changes, err = jute.NewReader(r.Buffer()).Changes()
	switch {
	case err != nil || r.Err() != nil || !ValidIDs(ids) || len(changes) > maxParts:
		err = jute.ErrMalformed
	case len(reads)+len(changes) == 0:
		err = errNoOperation
	case slices.ContainsFunc(changes, func(c jute.Change) bool { return c.Mode == jute.Ephemeral || c.Mode == jute.EphemeralSequential }):
		err = errEphemeral
	}
	return ids, reads, changes, err
}

// DescribePart implements apps.PartKind.Describe.
func DescribePart(command []byte) string {
	_, reads, changes, err := decodePart(command)
	if err != nil {
		return "invalid command"
	}
	var line string
	if len(changes) > 0 {
		line = fmt.Sprintf("%s %q", verbs[changes[0].Op], changes[0].Path)
	} else {
		line = fmt.Sprintf("check %q", reads[0].path)
	}
	if more := len(reads) + len(changes) - 1; more > 0 {
		line += fmt.Sprintf(", and %d more", more)
	}
	return line
}

// A changed node is the result of an operation of a part.
type changed struct {
	Path    string `json:"path"`
	Version int32  `json:"version"` // after a set
}

// applyPart performs a part, and undoes it unless all applications accept it. Only then do watches fire.
func (p *batchApplier) applyPart(c apps.Command) ([]changed, error) {
	untouched, t := len(p.touched) == 0, p.begin()
	results, refusal := t.part(c)
	commit, err := c.Vote.Decide(refusal)
	if commit {
		p.watches.trigger(t.zxid, t.events)
		return results, nil
	}
	t.rollBack()
	if p.Zxid--; untouched {
		p.untouch()
	}
	return nil, err
}

// part performs a part. After an error, the caller rolls the transaction back.
func (t *transaction) part(c apps.Command) (results []changed, err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = apps.Panic{Value: cause}
		}
		err = cmp.Or(t.meter.Err(), err)
	}()
	if err := t.meter.Charge(changeSteps, 4*len(c.Payload)); err != nil {
		return nil, err
	}
	ids, reads, changes, err := decodePart(c.Payload)
	if err != nil {
		return nil, apps.Classify(consensus.ErrInvalid, err)
	}
	t.ids = permitted(ids, c.Restricted)
	for _, r := range reads {
		if err := t.meter.Charge(requestSteps, 0); err != nil {
			return nil, err
		}
		n, code := t.find(r.path, jute.PermRead)
		if code == jute.OK && n.Mzxid != r.mzxid || code == jute.NoNode && r.mzxid != 0 {
			code = jute.BadVersion
		}
		if code != jute.OK && code != jute.NoNode {
			return nil, refusalOf(jute.OpCheck, r.path, code)
		}
	}
	results = make([]changed, len(changes))
	for i, change := range changes {
		if !allows(t.policy, change) {
			return nil, fmt.Errorf("%w: %.200q is outside the policy of %s", access.ErrDenied, change.Path, t.policy.Owner())
		}
		r := t.run(change)
		if r.Err != jute.OK {
			return nil, refusalOf(change.Op, change.Path, r.Err)
		}
		results[i] = changed{cmp.Or(r.Path, change.Path), r.Stat.Version}
	}
	return results, nil
}

// refusalOf returns the error for a code, with its class in package apps.
func refusalOf(op jute.Op, path string, code jute.Code) error {
	class, reason := consensus.ErrInvalid, "bad arguments"
	switch code {
	case jute.NoNode:
		reason = "no such node"
		if op == jute.OpCreate {
			reason = "its parent does not exist"
		}
	case jute.NotEmpty:
		reason = "the node has children"
	case jute.NoChildrenForEphemerals:
		reason = "an ephemeral node has no children"
	case jute.InvalidACL:
		reason = "invalid ACL"
	case jute.NoAuth:
		class, reason = access.ErrDenied, "the ACL does not permit it"
	case jute.BadVersion:
		class, reason = apps.ErrConflict, "the node has changed"
	case jute.NodeExists:
		class, reason = apps.ErrExists, "the node exists"
	case jute.QuotaExceeded:
		class, reason = apps.ErrQuota, apps.ErrQuota.Error()
	default:
	}
	return apps.Classify(class, fmt.Errorf("%s %.200q: %s", verbs[op], path, reason))
}
