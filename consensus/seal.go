package consensus

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"

	"ledgerd/consensus/internal/wire"
)

// First byte of the payload of a record of app `log`.
const (
	logKindSeal   = 1
	logKindStart  = 2
	logKindReport = 3

	sealVersion = 6
)

// A Ready is a next member's signed attestation that it is ready to order the requested segment. The
// member has prepared the epoch, its disk may vote, it holds the log up to At, and its
// application has applied the log up to At.
//
// Reach names the next nodes that can exchange messages with the signer, at the addresses of the
// next epoch. The signers in a Seal must all name each other, so that they can begin to order. Only
// two log servers need not, because they never exchange messages.
//
// A log server signs a Ready too. It has neither log nor application, so Digest and Head are zero.
type Ready struct {
	Key       ed25519.PublicKey // node key
	At        LSN               // the same for all signers
	Digest    Digest            // of the log up to At
	StateHash Digest            // Application.StateHash at At
	Reach     MemberSet         // next nodes connected to the signer, and the signer itself
	Bytes     [ed25519.SignatureSize]byte
}

const readyBytes = ed25519.PublicKeySize + 8 + 32 + 32 + len(MemberSet{}) + ed25519.SignatureSize

// A MemberSet is a set of members and log servers of a spec, by their index in Spec.Nodes.
type MemberSet [maxMembers / 8]byte

// Everyone returns the set of all members of any spec.
func Everyone() (s MemberSet) {
	for i := range s {
		s[i] = 0xff
	}
	return s
}

// Add adds the node at an index of Spec.Nodes.
func (s *MemberSet) Add(place int) { s[place/8] |= 1 << (place % 8) }

// Has reports whether the set has the node at an index of Spec.Nodes.
func (s *MemberSet) Has(place int) bool { return s[place/8]&(1<<(place%8)) != 0 }

// SignReady signs an attestation for a request.
func SignReady(key ed25519.PrivateKey, request Digest, at LSN, digest, head Digest, reach MemberSet) Ready {
	r := Ready{Key: bytes.Clone(key.Public().(ed25519.PublicKey)), At: at, Digest: digest, StateHash: head, Reach: reach}
	r.Bytes = [ed25519.SignatureSize]byte(ed25519.Sign(key, r.message(request)))
	return r
}

func (r Ready) message(request Digest) []byte {
	b := append([]byte(readySignTag), request[:]...)
	b = binary.BigEndian.AppendUint64(b, uint64(r.At))
	b = append(b, r.Digest[:]...)
	b = append(b, r.StateHash[:]...)
	return append(b, r.Reach[:]...)
}

// Verify reports whether the attestation is for a request and r.Key has signed it.
func (r Ready) Verify(request Digest) bool {
	return len(r.Key) == ed25519.PublicKeySize && ed25519.Verify(r.Key, r.message(request), r.Bytes[:])
}

// Agrees reports whether two attestations describe the same log and application state.
func (r Ready) Agrees(other Ready) bool {
	return r.At == other.At && r.Digest == other.Digest && r.StateHash == other.StateHash
}

// Encode returns the form that is sent to other nodes.
func (r Ready) Encode() []byte {
	w := &wire.Writer{}
	r.encode(w)
	return w.Buf
}

func (r Ready) encode(w *wire.Writer) {
	w.Fixed(r.Key)
	w.Uint64(uint64(r.At))
	w.Fixed(r.Digest[:])
	w.Fixed(r.StateHash[:])
	w.Fixed(r.Reach[:])
	w.Fixed(r.Bytes[:])
}

// DecodeReady is the strict inverse of Encode. It does not check the signature. The error is
// ErrInvalid.
func DecodeReady(b []byte) (Ready, error) {
	r := &wire.Reader{Rest: b}
	s := decodeReady(r)
	if err := r.End(); err != nil {
		return Ready{}, fmt.Errorf("ready statement: %w", err)
	}
	return s, nil
}

func decodeReady(r *wire.Reader) Ready {
	s := Ready{Key: bytes.Clone(r.Take(ed25519.PublicKeySize)), At: LSN(r.Uint64()), Digest: r.Digest(), StateHash: r.Digest()}
	copy(s.Reach[:], r.Take(len(s.Reach)))
	copy(s.Bytes[:], r.Take(ed25519.SignatureSize))
	return s
}

// A Seal ends a segment and names the next. It holds a request, the signatures that authorise it,
// and the attestations of enough of the next nodes (Spec.MayFollow).
type Seal struct {
	Request    Request
	Signatures []Signature // by ascending key, each key once
	Ready      []Ready     // by ascending key, each key once
}

// Encode returns the payload of the Seal's record. It sorts the signatures and attestations.
func (s Seal) Encode() []byte {
	w := &wire.Writer{Buf: []byte{logKindSeal, sealVersion}}
	w.Bytes(s.Request.Encode())
	encodeSignatures(w, s.Signatures)
	ready := slices.Clone(s.Ready)
	slices.SortFunc(ready, func(a, b Ready) int { return bytes.Compare(a.Key, b.Key) })
	w.Uint32(uint32(len(ready)))
	for _, r := range ready {
		r.encode(w)
	}
	return w.Buf
}

// Record returns the Seal as a record to append. The id is a function of the request, so the log
// holds one Seal of a request at most, however many nodes append it.
func (s Seal) Record() Record {
	return Record{App: AppLog, ID: boundID(s.Request.Hash()), Payload: s.Encode()}
}

// boundID makes the id of a record of app `log` from a hash of the record's meaning.
func boundID(h [sha256.Size]byte) RecordID {
	return RecordID{Session: binary.BigEndian.Uint64(h[:]) | 1, Seq: binary.BigEndian.Uint64(h[8:])}
}

// IsSeal reports whether a record has the form of a Seal.
func IsSeal(r Record) bool {
	return r.App == AppLog && len(r.Payload) > 0 && r.Payload[0] == logKindSeal
}

// DecodeSeal decodes the payload of a Seal's record, strictly. It does not check the signatures:
// see ValidSeal. The error is ErrInvalid.
func DecodeSeal(payload []byte) (Seal, error) {
	r := &wire.Reader{Rest: payload}
	if k := r.Uint8(); k != logKindSeal {
		r.Fail("kind %d of a log record is not a Seal", k)
	}
	if v := r.Uint8(); v != sealVersion {
		r.Fail("version %d of a Seal is unknown", v)
	}
	req := &wire.Reader{Rest: r.Bytes()}
	s := Seal{Request: decodeRequest(req)}
	if err := req.End(); err != nil && r.Err == nil {
		r.Fail("request: %v", err)
	}
	s.Signatures = decodeSignatures(r)
	for range r.Count(readyBytes) {
		statement := decodeReady(r)
		if n := len(s.Ready); n > 0 && bytes.Compare(s.Ready[n-1].Key, statement.Key) >= 0 {
			r.Fail("ready statements out of order")
		}
		s.Ready = append(s.Ready, statement)
	}
	if err := r.End(); err != nil {
		return Seal{}, fmt.Errorf("seal: %w", err)
	}
	return s, nil
}

// sealOf decodes the Seal that a record holds. It checks the encoding only; ValidSeal checks the
// content. The error is ErrInvalid.
func sealOf(r Record) (Seal, error) {
	if r.App != AppLog {
		return Seal{}, fmt.Errorf("%w: a Seal is a record of app %q, not %q", ErrInvalid, AppLog, r.App)
	}
	return DecodeSeal(r.Payload)
}

// ValidSeal returns nil if r, ordered at lsn, seals seg, otherwise an ErrInvalid with the reason.
// unixMilli is the time of the entry that r becomes. ValidSeal is a pure function of its arguments,
// so all replicas decide alike (invariant 6).
func ValidSeal(seg Segment, lsn LSN, unixMilli uint64, r Record) error {
	if err := r.Validate(); err != nil {
		return err
	}
	s, err := sealOf(r)
	if err != nil {
		return err
	}
	if s.Record().ID != r.ID {
		return fmt.Errorf("%w: the Seal's record has the id %v, its request makes it %v", ErrInvalid, r.ID, s.Record().ID)
	}
	return s.valid(seg, lsn, unixMilli)
}

func (s Seal) valid(seg Segment, lsn LSN, unixMilli uint64) error {
	if err := s.Request.Authorised(seg, s.Signatures); err != nil {
		return err
	}
	if err := s.Request.inTime(lsn, unixMilli); err != nil {
		return err
	}
	return s.ready(seg.Spec, lsn)
}

// ready returns what is wrong with the attestations. Their signers must be next nodes that may begin
// the segment and are connected to each other. The members' attestations must agree.
func (s Seal) ready(last Spec, lsn LSN) error {
	spec, request := s.Request.Spec, s.Request.Hash()
	var signers MemberSet
	var history Ready // of a member
	places := make([]int, len(s.Ready))
	for i, r := range s.Ready { // the keys are distinct: DecodeSeal
		if places[i] = spec.Place(r.Key); places[i] < 0 || !r.Verify(request) {
			return fmt.Errorf("%w: the statement of node %x does not come from a node of epoch %d", ErrInvalid, []byte(r.Key), s.Request.Epoch)
		}
		if signers.Add(places[i]); !spec.IsServer(places[i]) {
			history = r
		}
	}
	if !spec.MayFollow(last, signers) {
		return fmt.Errorf("%w: epoch %d needs %s; ready: %s", ErrInvalid, s.Request.Epoch, spec.NeedsToFollow(last), spec.Names(signers))
	}
	for i, r := range s.Ready {
		want := history
		if spec.IsServer(places[i]) {
			want = Ready{At: history.At}
		}
		if r.At >= lsn || !r.Agrees(want) {
			return fmt.Errorf("%w: the statement of %v about lsn %d is not about an entry before the Seal, or contradicts the others", ErrInvalid, spec.node(places[i]), r.At)
		}
		for _, place := range places {
			if !r.Reach.Has(place) && spec.Linked(places[i], place) {
				return fmt.Errorf("%w: %v and %v of epoch %d do not reach each other", ErrInvalid, spec.node(places[i]), spec.node(place), s.Request.Epoch)
			}
		}
	}
	return nil
}

// A segmentStart is the SegmentStart: the first item that a segment's engine orders. It says which
// log the members continue, and takes no position in the log.
type segmentStart struct {
	Identity Digest // of the epoch
	Base     LSN
	Digest   Digest // of the log before it
}

const startVersion = 1

// SegmentStart returns the SegmentStart of a segment, as a record for its engine to order.
func SegmentStart(seg Segment) Record {
	w := &wire.Writer{Buf: []byte{logKindStart, startVersion}}
	w.Fixed(seg.Identity[:])
	w.Uint64(uint64(seg.Base))
	w.Fixed(seg.BaseDigest[:])
	return Record{App: AppLog, ID: RecordID{Session: binary.BigEndian.Uint64(seg.Identity[:]) | 1, Seq: uint64(seg.Epoch)}, Payload: w.Buf}
}

// IsSegmentStart reports whether a record has the form of a SegmentStart.
func IsSegmentStart(r Record) bool {
	return r.App == AppLog && len(r.Payload) > 0 && r.Payload[0] == logKindStart
}

func decodeSegmentStart(payload []byte) (segmentStart, error) {
	r := &wire.Reader{Rest: payload}
	if k, v := r.Uint8(), r.Uint8(); k != logKindStart || v != startVersion {
		r.Fail("version %d of a SegmentStart is unknown", v)
	}
	b := segmentStart{Identity: r.Digest(), Base: LSN(r.Uint64()), Digest: r.Digest()}
	if err := r.End(); err != nil {
		return segmentStart{}, fmt.Errorf("base: %w", err)
	}
	return b, nil
}

// ValidSegmentStart returns an ErrInvalid for a record that is not a SegmentStart of this epoch, and
// an ErrDiverged for a SegmentStart that continues another log than this node's.
func ValidSegmentStart(seg Segment, r Record) error {
	b, err := decodeSegmentStart(r.Payload)
	switch {
	case err != nil:
		return err
	case b.Identity != seg.Identity:
		return fmt.Errorf("%w: base of epoch identity %v, this is %v", ErrInvalid, b.Identity, seg.Identity)
	case b.Base != seg.Base || b.Digest != seg.BaseDigest:
		return fmt.Errorf("%w: the members begin epoch %d at lsn %d with digest %v, here it begins at %d with %v",
			ErrDiverged, seg.Epoch, b.Base, b.Digest, seg.Base, seg.BaseDigest)
	}
	return nil
}

// A StateReport is a member's attestation about its history: its application's state hash at an LSN.
// Members append reports regularly. A node stops if too many members report another history
// (invariant 14).
type StateReport struct {
	Member    uint64 // id in the segment whose log holds the report
	Epoch     Epoch  // of that segment
	At        LSN
	StateHash Digest // of the applications at At
	Bytes     [ed25519.SignatureSize]byte
}

const reportVersion = 1

// SignStateReport makes a report with the member's node key.
func SignStateReport(key ed25519.PrivateKey, seg Segment, member uint64, at LSN, head Digest) StateReport {
	c := StateReport{Member: member, Epoch: seg.Epoch, At: at, StateHash: head}
	c.Bytes = [ed25519.SignatureSize]byte(ed25519.Sign(key, c.message(seg.Identity)))
	return c
}

func (c StateReport) message(identity Digest) []byte {
	b := append([]byte(reportSignTag), identity[:]...)
	b = binary.BigEndian.AppendUint64(b, c.Member)
	b = binary.BigEndian.AppendUint64(b, uint64(c.At))
	return append(b, c.StateHash[:]...)
}

// Record returns the report as a record to append. The id is a hash of the whole report.
func (c StateReport) Record() Record {
	w := &wire.Writer{Buf: []byte{logKindReport, reportVersion}}
	w.Uint64(c.Member)
	w.Uint64(uint64(c.Epoch))
	w.Uint64(uint64(c.At))
	w.Fixed(c.StateHash[:])
	w.Fixed(c.Bytes[:])
	return Record{App: AppLog, ID: boundID(sha256.Sum256(w.Buf)), Payload: w.Buf}
}

// decodeStateReport decodes the payload of a report's record, strictly. It does not check the signature.
// The error is ErrInvalid.
func decodeStateReport(payload []byte) (StateReport, error) {
	r := &wire.Reader{Rest: payload}
	if k, v := r.Uint8(), r.Uint8(); k != logKindReport || v != reportVersion {
		r.Fail("kind %d, version %d is not a report", k, v)
	}
	c := StateReport{Member: r.Uint64(), Epoch: Epoch(r.Uint64()), At: LSN(r.Uint64()), StateHash: r.Digest()}
	copy(c.Bytes[:], r.Take(ed25519.SignatureSize))
	if err := r.End(); err != nil {
		return StateReport{}, fmt.Errorf("report: %w", err)
	}
	return c, nil
}

// IsStateReport reports whether a record has the form of a StateReport.
func IsStateReport(r Record) bool {
	return r.App == AppLog && len(r.Payload) > 0 && r.Payload[0] == logKindReport
}

// ValidStateReport decides whether r, ordered at lsn in seg, is a member's report about one of the last W
// entries. An older report could be a copy that the dedup window has forgotten. Like ValidSeal it is
// a pure function.
func ValidStateReport(seg Segment, lsn LSN, window int, r Record) error {
	c, err := decodeStateReport(r.Payload)
	if err != nil {
		return err
	}
	m, ok := seg.Spec.MemberByID(c.Member)
	switch {
	case r.ID != boundID(sha256.Sum256(r.Payload)):
		return fmt.Errorf("%w: the report's record has the id %v, which is not made of it", ErrInvalid, r.ID)
	case c.At < lsn && lsn-c.At > LSN(window):
		return fmt.Errorf("%w: report about lsn %d at lsn %d: the dedup window is %d", ErrInvalid, c.At, lsn, window)
	case c.Epoch != seg.Epoch || c.At >= lsn || !ok || len(m.NodeKey) != ed25519.PublicKeySize:
		return fmt.Errorf("%w: report of %s of epoch %d about lsn %d, at lsn %d of epoch %d", ErrInvalid, seg.Spec.NameOf(c.Member), c.Epoch, c.At, lsn, seg.Epoch)
	case !ed25519.Verify(m.NodeKey, c.message(seg.Identity), c.Bytes[:]):
		return fmt.Errorf("%w: report that %s did not sign", ErrInvalid, seg.Spec.NameOf(c.Member))
	}
	return nil
}

// An OrderedReport is a report in the log of a segment.
type OrderedReport struct {
	Segment Segment
	LSN     LSN
	Report  StateReport
}

// ReportOf returns the report in an entry of a segment; false if the entry holds none.
func ReportOf(seg Segment, e Entry) (OrderedReport, bool) {
	if !IsStateReport(e.Record) {
		return OrderedReport{}, false
	}
	report, err := decodeStateReport(e.Record.Payload)
	if err != nil {
		panic(fmt.Sprintf("consensus: the report at lsn %d was valid and does not decode: %v", e.LSN, err))
	}
	return OrderedReport{seg, e.LSN, report}, true
}
