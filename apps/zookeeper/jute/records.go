package jute

// An Op is the type of a request.
type Op int32

// The types of requests.
const (
	OpError                Op = -1
	OpCloseSession         Op = -11
	OpCreate               Op = 1
	OpDelete               Op = 2
	OpExists               Op = 3
	OpGetData              Op = 4
	OpSetData              Op = 5
	OpGetACL               Op = 6
	OpSetACL               Op = 7
	OpGetChildren          Op = 8
	OpSync                 Op = 9
	OpPing                 Op = 11
	OpGetChildren2         Op = 12
	OpCheck                Op = 13
	OpMulti                Op = 14
	OpCreate2              Op = 15
	OpReconfig             Op = 16
	OpCheckWatches         Op = 17
	OpRemoveWatches        Op = 18
	OpCreateContainer      Op = 19
	OpDeleteContainer      Op = 20
	OpCreateTTL            Op = 21
	OpMultiRead            Op = 22
	OpAuth                 Op = 100
	OpSetWatches           Op = 101
	OpSASL                 Op = 102
	OpGetEphemerals        Op = 103
	OpGetAllChildrenNumber Op = 104
	OpSetWatches2          Op = 105
	OpAddWatch             Op = 106
	OpWhoAmI               Op = 107
)

// A Code is the result of a request.
type Code int32

// The codes of ZooKeeper 3.8 that this server returns.
const (
	OK                      Code = 0
	SystemError             Code = -1
	RuntimeInconsistency    Code = -2
	MarshallingError        Code = -5
	Unimplemented           Code = -6
	BadArguments            Code = -8
	NoNode                  Code = -101
	NoAuth                  Code = -102
	BadVersion              Code = -103
	NoChildrenForEphemerals Code = -108
	NodeExists              Code = -110
	NotEmpty                Code = -111
	SessionExpired          Code = -112
	InvalidACL              Code = -114
	AuthFailed              Code = -115
	SessionMoved            Code = -118
	NotReadOnly             Code = -119
	NoWatcher               Code = -121
	QuotaExceeded           Code = -125
	Throttled               Code = -127
)

// The modes of a new node.
const (
	Persistent = iota
	Ephemeral
	PersistentSequential
	EphemeralSequential
	Container
	PersistentTTL
	PersistentSequentialTTL
)

// The permissions of an ACL.
const (
	PermRead = 1 << iota
	PermWrite
	PermCreate
	PermDelete
	PermAdmin
	PermAll = PermRead | PermWrite | PermCreate | PermDelete | PermAdmin
)

// An ID is a user or an address in an ACL.
type ID struct{ Scheme, ID string }

// An ACL grants permissions to an ID.
type ACL struct {
	Perms int32
	ID    ID
}

// Stat has the numbers of a node.
type Stat struct {
	Czxid, Mzxid                int64
	Ctime, Mtime                int64 // milliseconds since 1970 UTC
	Version, Cversion, Aversion int32
	EphemeralOwner              int64
	DataLength, NumChildren     int32
	Pzxid                       int64
}

// ACLs reads a vector of ACLs.
func (r *Reader) ACLs() []ACL {
	all := make([]ACL, r.Count(12))
	for i := range all {
		all[i] = ACL{r.Int(), r.ID()}
	}
	return all
}

// ID reads an ID.
func (r *Reader) ID() ID { return ID{r.String(), r.String()} }

// ACLs appends a vector of ACLs.
func (w *Writer) ACLs(all []ACL) {
	w.Int(int32(len(all)))
	for _, a := range all {
		w.Int(a.Perms)
		w.ID(a.ID)
	}
}

// ID appends an ID.
func (w *Writer) ID(id ID) {
	w.String(id.Scheme)
	w.String(id.ID)
}

// Stat appends a Stat.
func (w *Writer) Stat(s *Stat) {
	w.Long(s.Czxid)
	w.Long(s.Mzxid)
	w.Long(s.Ctime)
	w.Long(s.Mtime)
	w.Int(s.Version)
	w.Int(s.Cversion)
	w.Int(s.Aversion)
	w.Long(s.EphemeralOwner)
	w.Int(s.DataLength)
	w.Int(s.NumChildren)
	w.Long(s.Pzxid)
}

// A Change is a request that changes a node, or checks its version. It has the fields of all such
// requests.
type Change struct {
	Op      Op
	Path    string
	Data    []byte
	ACL     []ACL
	Mode    int32 // of a new node
	TTL     int64 // milliseconds; -1: none
	Version int32 // the expected one; -1: any
}

// Change reads the record of a request of type op. The error is an ErrMalformed.
func (r *Reader) Change(op Op) (Change, error) {
	c := Change{Op: op, Path: r.String(), TTL: -1}
	switch op {
	case OpCreate, OpCreate2, OpCreateContainer, OpCreateTTL:
		c.Data, c.ACL, c.Mode = r.Buffer(), r.ACLs(), r.Int()
		if op == OpCreateTTL {
			c.TTL = r.Long()
		}
	case OpSetData:
		c.Data, c.Version = r.Buffer(), r.Int()
	case OpSetACL:
		c.ACL, c.Version = r.ACLs(), r.Int()
	case OpDelete, OpCheck:
		c.Version = r.Int()
	default:
		return c, ErrMalformed
	}
	return c, r.Err()
}

// A MultiHeader precedes each part of a multi request and its answer.
type MultiHeader struct {
	Type Op
	Done bool // there are no more parts
	Err  Code
}

// MultiHeader reads a MultiHeader.
func (r *Reader) MultiHeader() MultiHeader {
	return MultiHeader{Op(r.Int()), r.Bool(), Code(r.Int())}
}

// MultiHeader appends a MultiHeader.
func (w *Writer) MultiHeader(h MultiHeader) {
	w.Int(int32(h.Type))
	w.Bool(h.Done)
	w.Int(int32(h.Err))
}

// Changes reads the record of a multi request. The error is an ErrMalformed.
func (r *Reader) Changes() (all []Change, err error) {
	for {
		h := r.MultiHeader()
		if err := r.Err(); err != nil {
			return nil, err
		}
		if h.Done {
			return all, nil
		}
		c, err := r.Change(h.Type)
		if err != nil || h.Type == OpSetACL { // as in ZooKeeper
			return nil, ErrMalformed
		}
		switch {
		case c.Op != OpCreate && c.Op != OpCreate2 && c.Op != OpCreateContainer:
		case c.Mode == Container:
			c.Op = OpCreateContainer
		case c.Op == OpCreateContainer:
			c.Op = OpCreate // the mode decides
		}
		all = append(all, c)
	}
}
