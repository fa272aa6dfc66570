package consensus

import "fmt"

// A Prepare asks a member of the next segment to prepare for it, and to confirm this with a Ready.
// The signatures prove that the administrators want the segment. At is the LSN at which all next
// members state their log and application state.
type Prepare struct {
	Request    Request
	Signatures []Signature
	At         LSN
}

const prepareVersion = 4

// Encode returns the form that is sent to other nodes.
func (p Prepare) Encode() []byte {
	w := &writer{b: []byte{prepareVersion}}
	w.bytes(p.Request.Encode())
	encodeSignatures(w, p.Signatures)
	w.u64(uint64(p.At))
	return w.b
}

// DecodePrepare is the strict inverse of Encode. It does not check the signatures. The error is
// ErrInvalid.
func DecodePrepare(b []byte) (Prepare, error) {
	r := &reader{b: b}
	r.version(prepareVersion)
	raw := r.bytes()
	p := Prepare{Signatures: decodeSignatures(r), At: LSN(r.u64())}
	err := r.end()
	if err == nil {
		p.Request, err = DecodeRequest(raw)
	}
	if err != nil {
		return Prepare{}, fmt.Errorf("prepare: %w", err)
	}
	return p, nil
}
