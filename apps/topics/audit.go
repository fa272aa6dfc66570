package topics

import (
	"fmt"

	"ledgerd/apps"
)

// Audit implements apps.Kind.Audit. It decodes a command only if its result lacks the actions. It then knows
// most topics only by their ids.
func Audit(command []byte, result any, note func(apps.Action)) {
	if results, applied := result.([]Result); applied {
		for i := range results {
			if r := &results[i]; r.verb != "" {
				note(apps.Action{Kind: r.verb, Resource: r.subject}.RefusedIf(r.Err != nil))
			}
		}
		return
	}
	if parts, _ := result.([]appended); len(parts) > 0 {
		for _, part := range parts {
			note(apps.Action{Kind: "produce", Resource: part.Topic})
		}
		return
	}
	_, ops, _, _ := decodeCommand(command)
	for _, op := range ops {
		if verb, subject := actionOf(op, nil); verb != "" {
			note(apps.Action{Kind: verb, Resource: subject})
		}
	}
}

// actionOf returns what the audit trail says about an operation. The verb is "" for the routine of producers
// and of the members of groups.
func actionOf(op Op, topics map[TopicID]*topic) (verb, subject string) {
	name := func(id TopicID) string {
		if t := topics[id]; t != nil {
			return t.Name
		}
		return fmt.Sprint(id)
	}
	switch op := op.(type) {
	case *Produce:
		return "produce", name(op.Partition.Topic)
	case *CreateTopic:
		if !op.ValidateOnly {
			return "create", op.Name
		}
	case *DeleteTopic:
		return "delete", name(op.Topic)
	case *AddPartitions:
		if !op.ValidateOnly {
			return "add-partitions", name(op.Topic)
		}
	case *Configure:
		if !op.ValidateOnly {
			return "configure", name(op.Topic)
		}
	case *DeleteRecords:
		return "delete-records", name(op.Partition.Topic)
	case *rewrite:
		return "compact", name(op.Partition.Topic)
	case *Commit:
		return "commit-offsets", op.Group
	case *CommitInTransaction:
		return "commit-offsets", op.Group
	case *DeleteOffsets:
		return "delete-offsets", op.Group
	case *DeleteGroup:
		return "delete-group", op.Group
	}
	return "", ""
}
