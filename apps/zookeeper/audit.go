package zookeeper

import (
	"cmp"
	"slices"

	"ledgerd/apps"
	"ledgerd/apps/zookeeper/jute"
)

// Audit implements apps.Kind.Audit. It leaves out the beginnings, renewals and ends of sessions.
func Audit(command []byte, result any, note func(apps.Action)) {
	if len(command) > 0 && command[0] == commandPart {
		done, _ := result.([]changed)
		_, _, changes, _ := decodePart(command)
		for i, c := range changes {
			auditChange(c.Op, cmp.Or(elementAt(done, i).Path, c.Path), false, note)
		}
	}
	if len(command) == 0 || command[0] != commandRequest && !IsLarge(command) {
		return
	}
	results, applied := result.([]Result)
	if elementAt(results, 0).Large { // the node sends it again
		return
	}
	r := jute.NewReader(command[1:])
	_, _ = r.Long(), r.Long()
	for range r.Count(8) {
		_, _ = r.Buffer(), r.Buffer() // an id
	}
	count := r.Count(8)
	if applied { // the node sends the other requests again
		count = len(results)
	}
	for i := range count {
		op, record, done := jute.Op(r.Int()), jute.NewReader(r.Buffer()), elementAt(results, i)
		refused := !applied || done.Err != jute.OK || slices.ContainsFunc(done.Multi, func(part Result) bool { return part.Err != jute.OK })
		if op != jute.OpMulti {
			auditChange(op, cmp.Or(done.Path, record.String()), refused, note)
			continue
		}
		changes, _ := record.Changes()
		for i, c := range changes {
			auditChange(c.Op, cmp.Or(elementAt(done.Multi, i).Path, c.Path), refused, note)
		}
	}
}

// elementAt returns the zero value beyond the end of a list.
func elementAt[T any](list []T, i int) (element T) {
	if i < len(list) {
		return list[i]
	}
	return element
}

func auditChange(op jute.Op, path string, refused bool, note func(apps.Action)) {
	kind := verbs[op]
	if op == jute.OpSetACL {
		kind = "set-acl"
	}
	if kind != "" && op != jute.OpCheck {
		note(apps.Action{Kind: kind, Resource: path}.RefusedIf(refused))
	}
}
