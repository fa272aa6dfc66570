package consensus

import (
	"fmt"

	"ledgerd/consensus/internal/wire"
)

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
	w := &wire.Writer{Buf: []byte{prepareVersion}}
	w.Bytes(p.Request.Encode())
	encodeSignatures(w, p.Signatures)
	w.Uint64(uint64(p.At))
	return w.Buf
}

// DecodePrepare is the strict inverse of Encode. It does not check the signatures. The error is
// ErrInvalid.
func DecodePrepare(b []byte) (Prepare, error) {
	r := &wire.Reader{Rest: b}
	r.Version(prepareVersion)
	raw := r.Bytes()
	p := Prepare{Signatures: decodeSignatures(r), At: LSN(r.Uint64())}
	err := r.End()
	if err == nil {
		p.Request, err = DecodeRequest(raw)
	}
	if err != nil {
		return Prepare{}, fmt.Errorf("prepare: %w", err)
	}
	return p, nil
}
