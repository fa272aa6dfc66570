package receipt

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"strconv"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"ledgerd/consensus"
)

// Each error of a verification is one of these, and names the check that has failed.
var (
	// ErrMalformed means that a receipt or a checkpoint does not have its format.
	ErrMalformed = errors.New("the format is wrong")
	// ErrOrigin means that a checkpoint is of another network or history than the policy.
	ErrOrigin = errors.New("the checkpoint is of another log than the policy")
	// ErrSignature means that a signature line was altered, or that the checkpoint was.
	ErrSignature = errors.New("a signature is false")
	// ErrQuorum means that the policy needs more signatures.
	ErrQuorum = errors.New("the signatures do not satisfy the policy")
	// ErrInclusion means that the path does not lead from the leaf to the signed root.
	ErrInclusion = errors.New("the leaf is not in the signed tree")
	// ErrDocument means that a receipt is valid, but is not for a document.
	ErrDocument = errors.New("the receipt is not for this document")
)

const (
	// MaxBytes bounds a receipt. Only a transaction with megabytes of events comes near it.
	MaxBytes = 16 << 20
	// SaltBytes is the length of every salt. If it could vary, a salt could swallow any start of its document.
	SaltBytes = 32

	maxPath = 63 // hashes, because a tree has less than 2^63 leaves

	withSalt, withEvidence = 1, 2 // follow the leaf in the line "extra"
)

// A Receipt is the content of a file in the format of c2sp.org/tlog-proof. Its fields are only claims, until
// Policy.Verify has returned them.
type Receipt struct {
	Leaf       Leaf
	Index      int64            // of the leaf in the tree, from 0
	Path       tlog.RecordProof // from the leaf to the root (RFC 6962 §2.1.1)
	Checkpoint []byte           // a signed note with the tree's size and root

	// A statement may have a Salt, and a mark may have Evidence. Policy.Verify checks neither, because no
	// signature covers them. Proven.CheckDocument checks the salt, and package ledger/chainproof the evidence.
	Salt     []byte // nil, or SaltBytes
	Evidence []byte
}

// Encode returns the text of the receipt.
func (r Receipt) Encode() []byte {
	extra := r.Leaf.Append(nil)
	if len(r.Salt) > 0 {
		extra = append(append(extra, withSalt), r.Salt...)
	} else if len(r.Evidence) > 0 {
		extra = append(append(extra, withEvidence), r.Evidence...)
	}
	return torchwood.FormatProofWithExtraData(r.Index, extra, r.Path, r.Checkpoint)
}

// Parse is the strict inverse of Encode. It verifies nothing. The error is an ErrMalformed.
func Parse(text []byte) (r Receipt, err error) {
	head, checkpoint, found := bytes.Cut(text, []byte("\n\n"))
	lines := bytes.SplitN(head, []byte("\n"), 3+maxPath+1)
	switch {
	case len(text) > MaxBytes:
		return r, fmt.Errorf("%w: a receipt has at most %d bytes", ErrMalformed, MaxBytes)
	case bytes.Contains(text, []byte("\r\n")):
		return r, fmt.Errorf("%w: its lines end with CR LF; a mail program or an editor may have changed them from LF", ErrMalformed)
	case !found || len(lines) < 3 || len(lines) > 3+maxPath:
		return r, fmt.Errorf("%w: this is not a receipt of c2sp.org/tlog-proof", ErrMalformed)
	}
	extra, err := torchwood.ProofExtraData(text)
	if err != nil {
		return r, fmt.Errorf("%w: %w", ErrMalformed, err)
	}
	if err := r.parseExtra(extra); err != nil {
		return Receipt{}, err
	}
	index, _ := strconv.ParseUint(string(bytes.TrimPrefix(lines[2], []byte("index "))), 10, 62)
	r.Index, r.Checkpoint = int64(index), checkpoint
	for _, line := range lines[3:] {
		hash, _ := tlog.ParseHash(string(line))
		r.Path = append(r.Path, hash)
	}
	if !bytes.Equal(r.Encode(), text) { // also after the errors above
		return Receipt{}, fmt.Errorf("%w: the extra data, the index or a hash of the path is misspelt", ErrMalformed)
	}
	return r, nil
}

func (r *Receipt) parseExtra(extra []byte) (err error) {
	if r.Leaf, err = ParseLeaf(extra[:min(len(extra), LeafBytes)]); err != nil {
		return err
	}
	switch rest := extra[LeafBytes:]; {
	case len(rest) == 0:
	case rest[0] == withSalt && r.Leaf.Kind == Statement && len(rest) == 1+SaltBytes:
		r.Salt = rest[1:]
	case rest[0] == withEvidence && r.Leaf.Kind == Mark:
		r.Evidence = rest[1:]
	default:
		return fmt.Errorf("%w: the data after the leaf are neither a salt nor evidence", ErrMalformed)
	}
	return nil
}

// Proven is a receipt whose Leaf and Index are verified.
type Proven struct {
	Receipt
	Signed Signed
}

// Verify checks a receipt from an untrusted source. Errors: ErrMalformed, ErrInclusion, and those of
// VerifyCheckpoint.
func (p *Policy) Verify(text []byte) (Proven, error) {
	r, err := Parse(text)
	if err != nil {
		return Proven{}, err
	}
	signed, err := p.VerifyCheckpoint(r.Checkpoint)
	if err != nil {
		return Proven{}, err
	}
	if tlog.CheckRecord(r.Path, signed.N, signed.Hash, r.Index, tlog.RecordHash(r.Leaf.Append(nil))) != nil {
		return Proven{}, ErrInclusion
	}
	return Proven{r, signed}, nil
}

// CheckDocument returns an ErrDocument unless the leaf is the statement of a document. It passes on an
// error of the reader.
func (p Proven) CheckDocument(document io.Reader) error {
	if p.Leaf.Kind != Statement {
		return fmt.Errorf("%w: its leaf is a mark", ErrDocument)
	}
	hash, err := HashDocument(p.Salt, document)
	if err == nil && hash != p.Leaf.Hash {
		return fmt.Errorf("%w: the hashes differ", ErrDocument)
	}
	return err
}

// HashDocument returns the statement of a document, which is SHA-256(salt | document). Without a salt,
// a reader of the tree can confirm a guess of the document.
func HashDocument(salt []byte, document io.Reader) (consensus.Digest, error) {
	h := sha256.New()
	h.Write(salt)
	_, err := io.Copy(h, document)
	return consensus.Digest(h.Sum(nil)), err
}
