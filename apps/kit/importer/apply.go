package importer

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"

	"ledgerd/apps"
	"ledgerd/apps/kit/access"
	"ledgerd/consensus"
)

// A Target is the state of an application during one command of an import. The application stores
// all changes of the command together.
type Target interface {
	// Slot returns the value of a slot before this command, or nil. The value stays valid.
	Slot(n uint32) []byte
	// SetSlot changes a slot. A nil value deletes it.
	SetSlot(n uint32, value []byte)
	// Vacant returns the reason why the state cannot take a stream of size bytes, such as ErrUsed.
	Vacant(size int64) error
	// Install adds all items to a vacant state, or returns an error and changes nothing. Any member
	// may have written the items. quota is the value of apps.QuotaParam.
	Install(items Items, quota int64) error
}

// ErrUsed means that clients have written to the application already.
var ErrUsed = errors.New("the application is not empty (`log reconfigure --apps -NAME` deletes its state, and `--apps +NAME` adds an empty one)")

var (
	errMalformed = errors.New("malformed command of an import")
	errReplaced  = errors.New("the import has not begun, or another import has replaced it")
)

// Progress says how far an import is.
type Progress struct {
	Staged    int64 // bytes of the stream that wait in the slots
	Installed bool
}

// A Result is the result of a command in Apply.
type Result struct {
	Progress
	Err error // why the command was refused
}

// status is the content of slot 0.
type status struct {
	Sum  consensus.Digest
	Size int64
	Progress
}

func (s status) parts() uint32 { return uint32((s.Staged + partBytes - 1) / partBytes) }

const (
	// partBytes is below the size from which the dispatcher slows a command down the most.
	partBytes = 500 << 10
	// commandSteps pays for a commit of the application's files.
	commandSteps = 2048
)

// The kinds of commands.
const (
	kindBegin = iota + 1
	kindPart
	kindInstall
)

// A header is the beginning of a command.
type header struct {
	Zero, Kind byte
	Sum        consensus.Digest
	Number     int64
}

func encode(v any) []byte {
	b, _ := binary.Append(nil, binary.BigEndian, v) // all fields have a fixed size
	return b
}

// IsCommand reports whether a command belongs to an import. It then begins with a zero byte.
func IsCommand(command []byte) bool { return len(command) > 0 && command[0] == 0 }

// Describe returns a line for people about a command of an import. It shows nothing of the items.
func Describe(command []byte) string {
	var h header
	_, _ = binary.Decode(command, binary.BigEndian, &h) // a short command has no kind
	switch h.Kind {
	case kindBegin:
		return fmt.Sprintf("begin an import of %d bytes", h.Number)
	case kindPart:
		return fmt.Sprintf("part of an import, from byte %d on", h.Number)
	case kindInstall:
		return "install an import"
	}
	return "invalid command"
}

// Apply performs a command of an import, and charges m for it.
func Apply(t Target, c apps.Command) Result {
	command, m := c.Payload, c.Meter
	if err := m.Charge(commandSteps, 4*len(command)); err != nil {
		return Result{Err: err}
	}
	if c.Restricted {
		return Result{Err: fmt.Errorf("%w: the administrators do not allow this node to administer the application", access.ErrDenied)}
	}
	var h header
	n, err := binary.Decode(command, binary.BigEndian, &h)
	if err != nil {
		return Result{Err: errMalformed}
	}
	p := batchApplier{Target: t, quota: m.Quota()}
	_, _ = binary.Decode(t.Slot(0), binary.BigEndian, &p.status) // zero before the first import
	before := p.status
	if err = p.applyCommand(h, command[n:]); p.status != before {
		t.SetSlot(0, encode(p.status))
	}
	return Result{p.Progress, err}
}

type batchApplier struct {
	Target
	status
	quota int64
}

func (p *batchApplier) applyCommand(h header, data []byte) error {
	switch {
	case h.Kind == kindBegin:
		return p.begin(h.Sum, h.Number)
	case p.Size == 0 || h.Sum != p.Sum:
		return errReplaced
	case p.Installed:
		return nil
	case h.Kind == kindPart:
		return p.stage(h.Number, data)
	case h.Kind == kindInstall && p.Staged == p.Size:
		return p.install()
	}
	return errMalformed
}

// begin continues the import of the same stream, and discards the parts of any other.
func (p *batchApplier) begin(sum consensus.Digest, size int64) error {
	same, err := sum == p.Sum && size == p.Size, p.Vacant(size)
	switch {
	case size <= 0:
		return errMalformed
	case same && p.Installed && err != nil:
		return nil
	case err == nil && size > p.quota:
		err = fmt.Errorf("%w: the import has %d bytes, and the quota is %v", apps.ErrQuota, size, consensus.ByteSize(p.quota))
	}
	if !same || err != nil {
		p.discard()
	}
	if err == nil {
		p.Sum, p.Size, p.Installed = sum, size, false
	}
	return err
}

func (p *batchApplier) stage(offset int64, data []byte) error {
	if offset != p.Staged {
		return nil // the sender continues at Staged
	}
	if len(data) == 0 || int64(len(data)) != min(partBytes, p.Size-offset) {
		return errMalformed
	}
	p.Staged += int64(len(data))
	p.SetSlot(p.parts(), data)
	return nil
}

func (p *batchApplier) install() error {
	defer p.discard()
	if err := p.Vacant(p.Size); err != nil {
		return err
	}
	sum := sha256.New()
	for n := range p.parts() {
		sum.Write(p.Slot(n + 1))
	}
	if !bytes.Equal(sum.Sum(nil), p.Sum[:]) {
		return errors.New("the parts of the import do not have its checksum")
	}
	err := p.Install(p.items, p.quota)
	p.Installed = err == nil
	return err
}

// discard deletes the parts. The status remembers only an installed stream.
func (p *batchApplier) discard() {
	for n := range p.parts() {
		p.SetSlot(n+1, nil)
	}
	if p.Staged = 0; !p.Installed {
		p.status = status{}
	}
}

// Items calls visit for each item in order, and returns the first error. It may be called several
// times. An item is not empty, and visit must copy what it keeps for long.
type Items func(visit func(item []byte) error) error

// maxItemBytes keeps an item within what a command could have written.
const maxItemBytes = apps.MaxCommandBytes

func (p *batchApplier) items(visit func(item []byte) error) error {
	var rest []byte
	for next := uint32(1); next <= p.parts() || len(rest) > 0; {
		length, n := binary.Uvarint(rest)
		switch end := n + int(length); {
		case n < 0 || n > 0 && length == 0 || length > maxItemBytes:
			return errMalformed
		case n > 0 && end <= len(rest):
			if err := visit(rest[n:end:end]); err != nil {
				return err
			}
			rest = rest[end:]
		case next > p.parts():
			return errMalformed
		default:
			rest, next = append(rest, p.Slot(next)...), next+1
		}
	}
	return nil
}
