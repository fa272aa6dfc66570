package apply

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"ledgerd/apps"
	"ledgerd/apps/kit/apply/votes"
	"ledgerd/consensus"
)

// The payload of an atomic record has one list for each application, in the order of their names. A
// list is the payload of an ordinary record, with the application's part of each transaction:
//
//	┌────────┬──────┬────────┬──────┬───
//	│ length │ list │ length │ list │ …     lengths are uvarints
//	└────────┴──────┴────────┴──────┴───

func join(fields [][]byte) (b []byte) {
	for _, field := range fields {
		b = append(binary.AppendUvarint(b, uint64(len(field))), field...)
	}
	return b
}

// split is the inverse of join for n fields. It returns nil for other bytes.
func split(b []byte, n int) (fields [][]byte) {
	for range n {
		field, rest := cutField(b)
		if field == nil {
			return nil
		}
		fields, b = append(fields, field), rest
	}
	if len(b) > 0 {
		return nil
	}
	return fields
}

// cutField returns the first field of a result of join, and the other fields. It returns nil for other bytes.
func cutField(b []byte) (field, rest []byte) {
	length, at := binary.Uvarint(b)
	if at <= 0 || length > uint64(len(b)-at) {
		return nil, nil
	}
	end := at + int(length)
	return b[at:end:end], b[end:]
}

// EncodeParts returns Record.App and Record.Payload for the commands of applications, by transaction.
func EncodeParts(parts map[string][][]byte) (app string, payload []byte) {
	names := slices.Sorted(maps.Keys(parts))
	var lists [][]byte
	for _, name := range names {
		lists = append(lists, encodeCommands(parts[name], 0))
	}
	return strings.Join(names, "+"), join(lists)
}

// PartsOf returns the commands of each application in an atomic record, by transaction. They share the
// payload's memory. After an error, the record is void for all its applications, or has no payload.
func PartsOf(r consensus.Record) (map[string][][]byte, error) {
	parts, _, err := decodeParts(&r, "")
	return parts, err
}

// decodeParts is PartsOf, and also returns the reading for an application.
func decodeParts(r *consensus.Record, app string) (parts map[string][][]byte, reading uint64, err error) {
	names := consensus.AppsOf(r.App)
	lists := split(r.Payload, len(names))
	if lists == nil {
		return nil, 0, fmt.Errorf("%w: want a list of parts for each application", errMalformed)
	}
	parts = make(map[string][][]byte, len(names))
	for i, name := range names {
		commands, own, err := decodeRecord(lists[i])
		if parts[name] = commands; err != nil {
			return nil, 0, err
		} else if i > 0 && isNamed(lists[i]) {
			return nil, 0, fmt.Errorf("%w: only the first list names the clients", errMalformed)
		}
		empty := slices.ContainsFunc(commands, func(c []byte) bool { return len(c) == 0 })
		if n := len(commands); n == 0 || n > votes.MaxTransactions || n != len(parts[names[0]]) || empty {
			return nil, 0, fmt.Errorf("%w: want 1 to %d transactions, each with a part of %s", errMalformed, votes.MaxTransactions, name)
		}
		if name == app {
			reading = own
		}
	}
	return parts, reading, nil
}

// enabledParam is a parameter of the application atomic. With "false", all applications refuse all parts.
// Each other parameter has the name of an Essential application, which takes part only with "true".
const enabledParam = "enabled"

// atomicIn returns why the last segment refuses all transactions, or nil.
func atomicIn(segments []consensus.Segment) error {
	switch last := segments[len(segments)-1]; {
	case !last.Spec.Runs(consensus.AppAtomic):
		return apps.Classify(consensus.ErrInvalid, errors.New("atomic commits are off; `log reconfigure --apps +atomic` turns them on"))
	case consensus.Params(segments, consensus.AppAtomic, last.Epoch)[enabledParam] == "false":
		return apps.Classify(consensus.ErrInvalid, errors.New("atomic commits are off; `log reconfigure --app-param atomic.enabled=true` turns them on"))
	}
	return nil
}

// partsIn returns why the application refuses all parts in the last segment, or nil.
func (p *Applier) partsIn(segments []consensus.Segment) error {
	switch err := atomicIn(segments); {
	case err != nil:
		return err
	case p.opts.Parts == nil:
		return apps.Classify(consensus.ErrInvalid, errors.New("the application takes no part in atomic commits"))
	case p.opts.Essential && consensus.Params(segments, consensus.AppAtomic, segments[len(segments)-1].Epoch)[p.name] != "true":
		return apps.Classify(consensus.ErrInvalid, fmt.Errorf("it takes part in atomic commits only after `log reconfigure --app-param atomic.%s=true`", p.name))
	}
	return nil
}

// Atomic returns nil while atomic commits are on, and otherwise a consensus.ErrInvalid with the remedy.
func (h *Dispatcher) Atomic() error {
	if off := h.atomicOff.Load(); off != nil {
		return *off
	}
	return atomicIn(h.log.Segments())
}
