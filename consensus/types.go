package consensus

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"fmt"
)

// An LSN is a position in the virtual.Log. LSNs are dense and start at 1; 0 stands for "before the
// first entry".
type LSN uint64

// An Offset is a position inside one loglet, dense from 0. The entry at an offset has LSN =
// Segment.Base + offset.
type Offset uint64

// An Epoch numbers a segment in the segment list, from 1.
type Epoch uint64

// A Digest is the SHA-256 hash of the log up to and including one entry. doc.go draws its input.
type Digest [32]byte

func (d Digest) String() string               { return hex.EncodeToString(d[:]) }
func (d Digest) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// UnmarshalText takes the 64 hexadecimal digits that MarshalText writes.
func (d *Digest) UnmarshalText(text []byte) error { return unmarshalHex32((*[32]byte)(d), text) }

// A NetworkID names a network: the hash of its whole genesis file. It is digest(0), so the logs of
// two networks differ from their first entry on.
type NetworkID [32]byte

func (id NetworkID) String() string               { return hex.EncodeToString(id[:]) }
func (id NetworkID) MarshalText() ([]byte, error) { return []byte(id.String()), nil }

// UnmarshalText takes the 64 hexadecimal digits that MarshalText writes.
func (id *NetworkID) UnmarshalText(text []byte) error { return unmarshalHex32((*[32]byte)(id), text) }

func unmarshalHex32(dst *[32]byte, text []byte) error {
	if len(text) != hex.EncodedLen(len(dst)) {
		return fmt.Errorf("%w: want %d hexadecimal digits, have %d", ErrInvalid, hex.EncodedLen(len(dst)), len(text))
	}
	var b [32]byte
	if _, err := hex.Decode(b[:], text); err != nil {
		return fmt.Errorf("%w: %v", ErrInvalid, err)
	}
	*dst = b
	return nil
}

// A RecordID distinguishes a record from all others, so that appending it again is harmless. Each
// appender draws a random Session when it starts (NewSession) and counts its records in Seq. The
// zero id is invalid, so that a forgotten id is noticed. Ids can be copied into other records, so
// the log compares records by their RecordKey.
type RecordID struct {
	Session uint64 `json:"session"`
	Seq     uint64 `json:"seq"`
}

func (id RecordID) String() string { return fmt.Sprintf("%016x-%d", id.Session, id.Seq) }

// NewSession draws a session number, never 0.
func NewSession() uint64 {
	var b [8]byte
	for {
		rand.Read(b[:])
		if s := binary.BigEndian.Uint64(b[:]); s != 0 {
			return s
		}
	}
}

// A RecordKey identifies a record in the log: two records with the same key are one record,
// appended twice. It is a hash (Record.Key), so nobody can make a record with another content and
// the same key. Copies of a forwarded record may differ in their author and signature.
type RecordKey [16]byte

func (k RecordKey) String() string { return hex.EncodeToString(k[:]) }

// AppLog is the application name of the log's own records: Seal, SegmentStart and StateReport.
const AppLog = "log"

// AppClock is the application name of the ticks, which move the clocks of several applications
// (package apply). Every segment accepts them. A tick has at most MaxTickBytes and always keeps its
// payload, so every reader of the log gets it whole.
const AppClock = "clock"

// Bounds of a record.
const (
	MaxRecordBytes = 2 << 20 // of the encoded record, header included (Record.Size)
	// SmallRecordBytes is the size below which a record may overtake larger ones in the queues of an
	// engine, so that one application's large records do not hold up the others.
	SmallRecordBytes = 32 << 10
	maxAppBytes      = 64
	MaxTickBytes     = 1<<10 - 1 // of the payload of a record of AppClock
)

// A Record is what an application appends.
type Record struct {
	App string // name of the application: 1 to 64 bytes of [a-z0-9-]
	ID  RecordID
	// NotAfter is the last LSN that the record may take; 0: no limit. virtual.Log.Stamp sets it. An
	// entry satisfies LSN <= NotAfter <= LSN + W. So every copy either falls into the dedup window
	// or has expired, and the record is in the log at most once.
	NotAfter LSN
	// Recovery is the Count of the log's last recovery when the record was stamped; 0: there was
	// none. A later recovery expires the record, because it may have shortened the log to which
	// NotAfter refers.
	Recovery uint64
	// Author is the id of the member that answers for the record, and has signed it with its node
	// key; 0: nobody does. virtual.Log.Sign sets it. In a network of ledgerd 1.0, the ledger's
	// records have none.
	Author uint64
	// Origin is the node key of the record's writer, if that node is not a member; otherwise nil. The
	// member that receives the record from this node signs it, and so confirms the origin.
	Origin    ed25519.PublicKey
	Signature []byte // ed25519, by Author; nil without an Author
	Payload   []byte // opaque, may be empty; immutable after Append and after a read

	// Dropped is the SHA-256 of a payload that this node no longer has (Store.DropPayloads); nil if
	// the record is whole. Payload is then nil, and no application may see it. Only records that
	// were read from a log have it.
	Dropped *[sha256.Size]byte
}

// Forwarded reports whether the record has an Origin.
func (r Record) Forwarded() bool { return r.Origin != nil }

// Validate returns ErrInvalid or ErrTooLarge, with the reason, for a record that no log accepts.
func (r Record) Validate() error {
	if r.Dropped != nil {
		return fmt.Errorf("%w: record without its payload", ErrInvalid)
	}
	return r.ValidateStored()
}

// ValidateStored is Validate for a record in the log, whose payload may have been dropped.
func (r Record) ValidateStored() error {
	if err := validApps(r.App); err != nil {
		return err
	}
	if r.ID == (RecordID{}) {
		return fmt.Errorf("%w: record without an id", ErrInvalid)
	}
	if r.NotAfter == 0 && r.Recovery != 0 {
		return fmt.Errorf("%w: record of recovery %d without a NotAfter", ErrInvalid, r.Recovery)
	}
	if (r.Author != 0 || r.Forwarded()) && r.NotAfter == 0 {
		return fmt.Errorf("%w: record with an author, but without a NotAfter", ErrInvalid)
	}
	if r.Forwarded() && len(r.Origin) != originBytes {
		return fmt.Errorf("%w: record with an origin of %d bytes", ErrInvalid, len(r.Origin))
	}
	if len(r.Signature) != r.signatureBytes() {
		return fmt.Errorf("%w: record of author %d with a signature of %d bytes", ErrInvalid, r.Author, len(r.Signature))
	}
	if r.App == AppLog && r.NotAfter != 0 {
		return fmt.Errorf("%w: record of app %q with a NotAfter: its content limits it", ErrInvalid, AppLog)
	}
	if (r.App == AppLog || r.App == AppClock) && r.Dropped != nil {
		return fmt.Errorf("%w: record of app %q without its payload", ErrInvalid, r.App)
	}
	if r.App == AppClock && len(r.Payload) > MaxTickBytes {
		return fmt.Errorf("%w: a tick of %d bytes, the limit is %d", ErrTooLarge, len(r.Payload), MaxTickBytes)
	}
	if n := r.Size(); n > MaxRecordBytes {
		return fmt.Errorf("%w: %d bytes encoded, the limit is %d", ErrTooLarge, n, MaxRecordBytes)
	}
	return nil
}

// signatureBytes returns the length that the signature must have.
func (r Record) signatureBytes() int {
	if r.Author == 0 {
		return 0
	}
	return ed25519.SignatureSize
}

func validName(what, s string, max int) error {
	if len(s) == 0 || len(s) > max {
		return fmt.Errorf("%w: %s of %d bytes, want 1 to %d", ErrInvalid, what, len(s), max)
	}
	for i := range len(s) {
		if c := s[i]; (c < 'a' || c > 'z') && (c < '0' || c > '9') && c != '-' {
			return fmt.Errorf("%w: %s %q has a byte outside [a-z0-9-]", ErrInvalid, what, s)
		}
	}
	return nil
}

// An Entry is an ordered record.
type Entry struct {
	LSN       LSN
	Epoch     Epoch  // of the segment that ordered it
	UnixMilli uint64 // the log's clock: never decreases from one entry to the next (invariant 5)
	More      bool   // the next entry belongs to the same group (invariant 16)
	Record    Record
	Digest    Digest // of the log up to and including this entry (invariant 3)
}

// A Spec is the configuration of a segment: its engine, its members, and its administrators. The
// administrators can end the segment. They sign the Spec of the next one as a part of a Request.
type Spec struct {
	Engine  string            // Kind.Name
	Faults  FaultModel        // that the engine tolerates
	Params  map[string]string // of the engine
	Members []Member          // that order the segment
	// Servers are the log servers: nodes that store the engine's data, but apply no log and never
	// lead. Ids, names and keys are unique among the members and the servers.
	Servers []Member
	// Observers read the log and forward records to the members, but count in no quorum. Each has a
	// node key, and its id, name and key are unique among all nodes.
	Observers []Member
	Quorums   Quorums             // the sets of members and servers that can order
	Admins    []ed25519.PublicKey // keys that may sign the request for the next segment
	// AdminNames are the names of the Admins, in the same order; nil if no administrator has a
	// name. "" stands for an administrator without a name. The other names are unique and spelled
	// like members' names.
	AdminNames []string
	// Threshold is the number of Admins that must sign a request. It is 0 if there are no Admins;
	// the segment can then never be sealed.
	Threshold int
	// Banned are the node keys without any rights, in ascending order. No node of the spec has one.
	Banned []ed25519.PublicKey
	// Apps are the applications that run the segment, each with the parameters that change at the
	// segment's base (nil: none). The log does not interpret them. Records of other applications
	// are void. A spec without Apps accepts all records.
	Apps map[string][]byte
	// Rules has the version of each application's rules (apps.Kind.Rules), by the names in Apps.
	// Only a program with these versions may run the segment. An absent name has version 0.
	Rules map[string]uint32
	// Organisations own the nodes and the administrators. A network of ledgerd 1.0 has none until it is
	// upgraded, and a network without members has none.
	Organisations []Organisation
}

// A FaultModel says which faults of a minority of members the segment tolerates.
type FaultModel uint8

const (
	CrashFaults     FaultModel = iota // members stop and restart: fewer than half at a time
	ByzantineFaults                   // members do anything: fewer than a third
)

func (f FaultModel) String() string { return [...]string{"crash", "byzantine"}[f&1] }

// MarshalText implements encoding.TextMarshaler.
func (f FaultModel) MarshalText() ([]byte, error) { return []byte(f.String()), nil }

// UnmarshalText takes what MarshalText writes.
func (f *FaultModel) UnmarshalText(text []byte) error {
	for _, known := range []FaultModel{CrashFaults, ByzantineFaults} {
		if known.String() == string(text) {
			*f = known
			return nil
		}
	}
	return fmt.Errorf("%w: unknown faults %q", ErrInvalid, text)
}

// maxNameBytes bounds the name of a member or an administrator.
const maxNameBytes = 64

// A Member is a node that takes part in ordering. People refer to it by its name, engines by its
// id.
type Member struct {
	ID uint64 // not 0, unique in the spec; a member that lost its disk gets a new id
	// Name is 1 to 64 bytes of [a-z0-9-] and unique in the spec, or empty (Spec.Unnamed).
	Name         string
	NodeKey      ed25519.PublicKey // transport identity; may be absent if the engine has no peers
	ConsensusKey ed25519.PublicKey // signs votes; may be absent if the engine has no votes
	PeerAddress  string            // host:port
	Zone         string            // nodes of one zone may fail together; spelled like Name, or empty
	// EngineData is what else an engine needs of the member, by the engine's name. Only that engine
	// reads it (Kind.Addresses). A member may have data for the engines of later segments.
	EngineData map[string]string
}

// String returns the member's name, for messages; without a name its id, and without an id its node
// key.
func (m Member) String() string {
	switch {
	case m.Name != "":
		return m.Name
	case m.ID != 0:
		return fmt.Sprintf("member %d", m.ID)
	case len(m.NodeKey) > 0:
		return fmt.Sprintf("node %x", []byte(m.NodeKey))
	}
	return "a node without a name"
}

// A Segment is one stretch of the log: a loglet, given by its Spec, at its place in the log.
type Segment struct {
	Network       NetworkID
	Epoch         Epoch
	Recovery      uint64 // Count of the Recovery that began the segment; 0: a Seal or the genesis
	Base          LSN    // LSN of the segment's first entry, at offset 0
	BaseDigest    Digest // digest(Base-1)
	BaseUnixMilli uint64 // the log's clock at Base-1; 0 in the first segment
	Identity      Digest // of this epoch, for its engine: EpochIdentity
	Spec          Spec
}

// LSN returns the position in the log of an offset in the segment.
func (s Segment) LSN(o Offset) LSN { return s.Base + LSN(o) }

// Offset returns the offset in the segment of a position in the log, which must not lie before its
// base.
func (s Segment) Offset(lsn LSN) Offset {
	if lsn < s.Base {
		panic(fmt.Sprintf("consensus: lsn %d lies before the base %d of epoch %d", lsn, s.Base, s.Epoch))
	}
	return Offset(lsn - s.Base)
}
