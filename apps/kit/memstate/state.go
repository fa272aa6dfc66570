package memstate

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"net/http"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// A state is a machine with the bytes that rebuild it: an image, and the commands since.
type state[M Machine] struct {
	env    apps.Env
	create func(apps.Env) M

	machine M
	params  map[string]string // of the running command; nil between commands
	digest  consensus.Digest  // invariant 2

	before  consensus.Digest // the state hash when the image was made
	image   []byte           // what Save wrote
	journal []byte           // the accepted commands since, each with a header
	weight  int              // of the journal; the next image is due at len(image)
}

// A header precedes the author, the parameters and the payload of a command in the journal.
type header struct {
	LSN                     consensus.LSN
	Epoch                   consensus.Epoch
	UnixMilli               uint64
	Quota                   int64
	Rules                   uint32
	Author, Params, Payload uint32 // lengths
}

// Costs for the meter.
const (
	commandSteps = 16
	commandCost  = 4 // for each byte of a command; a quarter of all its charges counts as its weight
	imageCost    = 8 // for each byte that is saved or loaded
)

func (s *state[M]) newMachine() M {
	env := s.env
	env.Params = func(epoch consensus.Epoch) map[string]string {
		if s.params != nil { // a node that restores a snapshot may not know the epoch yet
			return s.params
		}
		return s.env.Params(epoch)
	}
	return s.create(env)
}

// applyCommand performs a command, and votes on a part. refusal means that the machine is as before. After err
// it must not be used. params are the encoded parameters of the command's epoch.
func (s *state[M]) applyCommand(c apps.Command, params []byte) (r result, refusal, err error) {
	if refusal = admit(c); refusal != nil {
		refusal, err = vote(c.Vote, r, refusal)
		return r, refusal, err
	}
	work := 0                                                // bytes of images
	defer func() { _ = c.Meter.Charge(0, imageCost*work) }() // the verdict stands, and the entry has less room
	nearQuota := int64(len(s.image)+s.weight+c.Meter.Used()/commandCost) > c.Meter.Quota()
	if nearQuota && len(s.journal) > 0 { // the next image must show the growth by this command alone
		if err := s.renewImage(); err != nil {
			return r, nil, err
		}
		work += len(s.image)
	}
	earlier := *s
	if r, refusal = s.perform(c, params); refusal == nil && (nearQuota || s.weight >= len(s.image)) {
		if err := s.renewImage(); err != nil {
			return r, nil, err
		}
		if work += len(s.image); len(earlier.journal) == 0 {
			refusal = c.Meter.Resize(int64(len(earlier.image)), int64(len(s.image)))
		}
	}
	if refusal, err = vote(c.Vote, r, refusal); refusal == nil || err != nil {
		return r, nil, err
	}
	work += len(earlier.image) + earlier.weight
	if err = s.rebuild(earlier.before, earlier.image, earlier.journal); err == nil && len(s.journal) > 0 {
		err = s.renewImage() // the next undo replays nothing
	}
	return r, refusal, err
}

var errAborted = errors.New("another application has refused its part")

// vote returns why a command must be undone, or nil. b is nil unless the command is a part.
func vote(b apps.Vote, r result, refusal error) (_, err error) {
	if b == nil {
		return refusal, nil
	}
	refusal = cmp.Or(refusal, r.refusal())
	commit, err := b.Decide(refusal)
	if commit {
		return nil, nil
	}
	return cmp.Or(refusal, errAborted), err
}

func admit(c apps.Command) error { return c.Meter.Charge(commandSteps, commandCost*len(c.Payload)) }

// perform calls the machine, and adds the command to the journal and the state hash. After an error the
// machine may hold a part of the command.
func (s *state[M]) perform(c apps.Command, params []byte) (r result, err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = apps.Panic{Value: cause}
		}
		s.params = nil
	}()
	if s.params, err = consensus.DecodeParams(params); err != nil {
		return r, err
	}
	c.Entry = &consensus.Entry{LSN: c.Entry.LSN, Epoch: c.Entry.Epoch, UnixMilli: c.Entry.UnixMilli} // as in the journal
	c.Vote, c.Policy, c.Client, c.ClientOrganisation = nil, nil, "", ""
	c.Awaited = true // every replica needs the whole result for its state hash
	r = encodeResult(s.machine.Apply(c), http.StatusConflict)
	if err := c.Meter.Charge(0, commandCost*len(r.body)); err != nil {
		return r, err
	}
	h := header{c.Entry.LSN, c.Entry.Epoch, c.Entry.UnixMilli, c.Meter.Quota(), c.Rules, uint32(len(c.Author)), uint32(len(params)), uint32(len(c.Payload))}
	begin := len(s.journal)
	s.journal, _ = binary.Append(s.journal, binary.BigEndian, h) // never fails for numbers
	s.journal = append(append(append(s.journal, c.Author...), params...), c.Payload...)
	s.weight += len(params) + max(c.Meter.Used()/commandCost, len(c.Payload))
	s.digest = link(s.digest, "command", s.journal[begin:], fmt.Append(nil, r.status), r.body)
	return r, nil
}

func link(previous consensus.Digest, kind string, parts ...[]byte) consensus.Digest {
	h := sha256.New()
	h.Write(append(previous[:], kind...))
	for _, part := range parts {
		h.Write(part)
	}
	return consensus.Digest(h.Sum(nil))
}

// renewImage saves the machine, and empties the journal.
func (s *state[M]) renewImage() error {
	var image bytes.Buffer
	if err := s.machine.Save(&image); err != nil {
		return fmt.Errorf("save the machine: %w", err)
	}
	s.setImage(s.digest, image.Bytes())
	return nil
}

func (s *state[M]) setImage(before consensus.Digest, image []byte) {
	s.before, s.image, s.journal, s.weight = before, image, nil, 0
	s.digest = link(before, "image", image)
}

// rebuild replaces the machine by a new one, which loads an image and replays a journal. The error
// is a consensus.ErrCorrupt.
func (s *state[M]) rebuild(before consensus.Digest, image, journal []byte) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("panic: %v", cause)
		}
		if err != nil {
			err = fmt.Errorf("%w: load the machine: %w", consensus.ErrCorrupt, err)
		}
	}()
	s.machine = s.newMachine()
	s.setImage(before, image)
	err = s.machine.Load(bytes.NewReader(image))
	for err == nil && len(journal) > 0 {
		journal, err = s.replay(journal)
	}
	return err
}

// replay performs the first command of a journal, and returns the others.
func (s *state[M]) replay(journal []byte) (rest []byte, err error) {
	var h header
	n, err := binary.Decode(journal, binary.BigEndian, &h)
	if err != nil || uint64(h.Author)+uint64(h.Params)+uint64(h.Payload) > uint64(len(journal)-n) {
		return nil, errors.New("the last command is cut off")
	}
	rest = journal[n:]
	take := func(n uint32) (part []byte) {
		part, rest = rest[:n:n], rest[n:]
		return part
	}
	author, params, payload := take(h.Author), take(h.Params), take(h.Payload)
	b := apps.Batch{Commands: []apps.Command{{
		Entry: &consensus.Entry{LSN: h.LSN, Epoch: h.Epoch, UnixMilli: h.UnixMilli}, Rules: h.Rules, Author: string(author), Payload: payload,
	}}}
	b.SetMeters(h.Quota)
	if err = admit(b.Commands[0]); err == nil {
		_, err = s.perform(b.Commands[0], params)
	}
	return rest, err
}
