package notary

import (
	"bufio"
	"errors"
	"fmt"
	"strconv"
	"strings"

	"filippo.io/torchwood"
	formatlog "github.com/transparency-dev/formats/log"
	formatnote "github.com/transparency-dev/formats/note"
	"github.com/transparency-dev/formats/proof"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"ledgerd/apps/notary/receipt"
)

// verifiers has one policy for three implementations.
type verifiers struct {
	ours      *receipt.Policy
	torchwood torchwood.Policy

	// Package formats reads only an older form of policies, so it gets the keys and the threshold.
	log     note.Verifier
	members []note.Verifier
	quorum  int
}

func newVerifiers(policy string) (v verifiers, err error) {
	for line := range strings.Lines(policy) {
		switch fields := strings.Fields(line); {
		case strings.HasPrefix(line, "log "):
			v.log, err = formatnote.NewVerifier(fields[1])
		case strings.HasPrefix(line, "witness member-"):
			var member note.Verifier
			member, err = formatnote.NewVerifierForCosignatureV1(fields[2])
			v.members = append(v.members, member)
		case strings.HasPrefix(line, "group members "):
			v.quorum, err = strconv.Atoi(fields[2])
		}
		if err != nil {
			return v, err
		}
	}
	if v.quorum <= len(v.members)/2 {
		return v, fmt.Errorf("the policy needs only %d of %d members", v.quorum, len(v.members))
	}
	if v.torchwood, err = torchwood.ParsePolicy([]byte(policy)); err != nil {
		return v, err
	}
	v.ours, err = receipt.ParsePolicy([]byte(policy))
	return v, err
}

func (v verifiers) verify(text string) (receipt.Proven, error) {
	proven, err := v.ours.Verify([]byte(text))
	return proven, errors.Join(err, v.verifyWithTorchwood(text), v.verifyWithFormats(text))
}

// leafHash returns the hash of the leaf, with which a receipt's extra data begin.
func leafHash(extra []byte) tlog.Hash {
	return tlog.RecordHash(extra[:min(len(extra), receipt.LeafBytes)])
}

func (v verifiers) verifyWithTorchwood(text string) error {
	extra, err := torchwood.ProofExtraData([]byte(text))
	if err != nil {
		return err
	}
	return torchwood.VerifyProof(v.torchwood, leafHash(extra), []byte(text))
}

func (v verifiers) verifyWithFormats(text string) error {
	if len(text) > bufio.MaxScanTokenSize { // formats cannot read a longer line, as of a long chain of headers
		return nil
	}
	var p proof.TLogProof
	if err := p.Unmarshal([]byte(text)); err != nil {
		return err
	}
	checkpoint, _, signed, err := formatlog.ParseCheckpoint(p.Checkpoint, v.log.Name(), v.log, v.members...)
	if err != nil {
		return err
	} else if members := len(signed.Sigs) - 1; members < v.quorum {
		return fmt.Errorf("formats finds the signatures of %d members, want %d", members, v.quorum)
	}
	var path tlog.RecordProof
	for _, hash := range p.Hashes {
		path = append(path, hash)
	}
	return tlog.CheckRecord(path, int64(checkpoint.Size), tlog.Hash(checkpoint.Hash), int64(p.Index), leafHash(p.ExtraData))
}
