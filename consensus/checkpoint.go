package consensus

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"strconv"
	"strings"
)

// ErrCheckpoint: the log contradicts Options.Checkpoint or Options.Segments.
var ErrCheckpoint = errors.New("not the chain of the checkpoint")

// A Checkpoint is a hash of the segments up to an epoch. It covers the members, the administrators,
// and the log before that epoch. A new node cannot tell from signatures alone which of two segment
// lists is the network's, because former members and administrators can sign another segment list. A
// checkpoint from a trusted source decides (weak subjectivity, as in Ethereum's proof of stake).
type Checkpoint struct {
	Epoch  Epoch // 0: there is none
	Digest Digest
}

const checkpointTag = "ledgerd/checkpoint/1\x00"

// CheckpointOf returns the checkpoint at the last segment. The segment list must begin with the
// genesis.
func CheckpointOf(segments []Segment) (c Checkpoint) {
	for _, seg := range segments {
		b := append([]byte(checkpointTag), c.Digest[:]...)
		c = Checkpoint{Epoch: seg.Epoch, Digest: sha256.Sum256(append(b, seg.Encode()...))}
	}
	return c
}

// String returns EPOCH:DIGEST, the digest in hexadecimal.
func (c Checkpoint) String() string { return fmt.Sprintf("%d:%x", c.Epoch, c.Digest[:]) }

// ParseCheckpoint is the inverse of String. The error is ErrInvalid.
func ParseCheckpoint(text string) (c Checkpoint, err error) {
	epoch, digest, _ := strings.Cut(text, ":")
	n, err := strconv.ParseUint(epoch, 10, 64)
	raw, hexErr := hex.DecodeString(digest)
	if err != nil || hexErr != nil || n == 0 || len(raw) != len(c.Digest) {
		return c, fmt.Errorf("%w: checkpoint %.100q: want EPOCH:DIGEST, as `log status` prints it", ErrInvalid, text)
	}
	return Checkpoint{Epoch: Epoch(n), Digest: Digest(raw)}, nil
}

// Verify returns an ErrCheckpoint if a segment list contradicts the checkpoint. A segment list that
// ends before the checkpoint's epoch does not.
func (c Checkpoint) Verify(segments []Segment) error {
	if c.Epoch == 0 || len(segments) < int(c.Epoch) {
		return nil
	}
	if got := CheckpointOf(segments[:c.Epoch]); got != c {
		return fmt.Errorf("%w: it has %v, the checkpoint is %v", ErrCheckpoint, got, c)
	}
	return nil
}

// SameSegments returns an ErrCheckpoint with the first epoch in which two segment lists differ. One
// segment list may be longer.
func SameSegments(a, b []Segment) error {
	for i := range min(len(a), len(b)) {
		if !bytes.Equal(a[i].Encode(), b[i].Encode()) {
			return fmt.Errorf("%w: epoch %d is another one", ErrCheckpoint, i+1)
		}
	}
	return nil
}
