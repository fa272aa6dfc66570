package access

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
)

// A Record is a client in the Table.
type Record struct {
	// Name has 1 to 63 letters, digits, dots, dashes or underscores. AnonymousAt gives the other form.
	Name string `json:"name"`
	// Member has made the last change, and its allowance bounds the client. It is "" in a network without
	// members, and if the organisation has no member for the record.
	Member string `json:"member"`
	// Organisation owns the name. In a network without organisations it is "", and Member owns the name.
	Organisation string       `json:"organisation,omitempty"`
	Rights       Rights       `json:"rights"`
	Credentials  []Credential `json:"credentials,omitempty"`
	// Limits has values by PORT.NAME, such as sql.timeout. Each port reads its own.
	Limits  map[string]string `json:"limits,omitempty"`
	Revoked bool              `json:"revoked,omitempty"` // only the name and its owner remain (invariant 3)
}

// Anonymous is the name of a client without a proof.
const Anonymous = "anonymous"

// AnonymousAt returns the name of the Record with the rights of anonymous clients at one node.
func AnonymousAt(node string) string { return Anonymous + "@" + node }

const (
	maxNameBytes   = 63 // as in PostgreSQL
	maxCredentials = 8
	maxRecordBytes = 32 << 10
	maxMemberBytes = 256 << 10 // of all records of a member, so that others have room for theirs
)

var (
	limitForm = regexp.MustCompile(`^[\w.-]{1,128}=[\w.]{1,64}$`)
	nameForm  = regexp.MustCompile(`^([A-Za-z0-9][A-Za-z0-9._-]{0,62}|anonymous@[a-z0-9-]{0,64})$`)
)

// Validate returns why the record cannot be in a Table, or nil.
func (r Record) Validate() error {
	switch {
	case !nameForm.MatchString(r.Name) || r.Name == Anonymous:
		return fmt.Errorf("%.80q cannot name a client; use 1 to 63 letters, digits, dots, dashes or underscores", r.Name)
	case r.anonymous() && len(r.Credentials) > 0:
		return errors.New("the anonymous client has no credentials")
	case r.anonymous() && slices.ContainsFunc(r.Rights.all(), func(r resourceRight) bool { return r.Level > Write }):
		return errors.New("the anonymous client may at most read and write")
	case len(r.Credentials) > maxCredentials:
		return fmt.Errorf("a client has at most %d credentials; drop one", maxCredentials)
	case r.size() > maxRecordBytes:
		return fmt.Errorf("a client takes at most %d bytes with its credentials", maxRecordBytes)
	}
	for name, value := range r.Limits {
		if !limitForm.MatchString(name + "=" + value) {
			return errors.New("a limit is PORT.NAME=VALUE, with letters, digits and dots")
		}
	}
	for _, c := range r.Credentials {
		if err := c.validate(); err != nil {
			return err
		}
	}
	return nil
}

func (r Record) anonymous() bool { return strings.HasPrefix(r.Name, AnonymousAt("")) }

// size returns the bytes of the record in JSON.
func (r Record) size() int { return len(Encodings(nil).Of(r)) }

// A Table has the clients of a network by name. Its records are replaced and never changed, so a
// shallow copy is a snapshot.
type Table map[string]Record

// Encodings remembers the records of one Table in JSON, by name. Without it, each change would take the
// time to encode all clients, and a revocation would wait for that. Whoever replaces records in another
// way than by Table.Apply clears it. nil remembers nothing.
type Encodings map[string][]byte

// Of returns a record of the table in JSON.
func (e Encodings) Of(r Record) []byte {
	encoded := e[r.Name]
	if encoded == nil {
		if encoded, _ = json.Marshal(r); e != nil { // all fields can be encoded
			e[r.Name] = encoded
		}
	}
	return encoded
}

// An Op is the kind of a Change.
type Op string

// The kinds of changes.
const (
	Add    Op = "add"    // makes a client, or makes a revoked one again
	Set    Op = "set"    // changes a client
	Revoke Op = "revoke" // takes all rights and credentials
)

// A Change is a command of App.
type Change struct {
	Op          Op                `json:"op"`
	Name        string            `json:"name"`
	Rights      *Rights           `json:"rights,omitempty"`      // nil: as before
	Limits      map[string]string `json:"limits,omitempty"`      // the value "" removes one
	Credentials []Credential      `json:"credentials,omitempty"` // are added
	Drop        []string          `json:"drop,omitempty"`        // by Credential.ID
	By          string            `json:"by"`                    // the client that asks for the change
	// Within has the rights of By, which can neither make nor change a client with other rights.
	// Nil: By is the member's operator.
	Within *Rights `json:"within,omitempty"`
	// Nonce is random, because the hash of the command in the log must not confirm a guessed password.
	Nonce string `json:"nonce"`
}

// An Author is the member that makes a change.
type Author struct {
	Member, Organisation string // as in a Record
	Allowed              Rights // by the administrators
}

// owns reports whether a member of an organisation owns a record's name.
func owns(member, organisation string, r Record) bool {
	return r.Organisation == organisation && (organisation != "" || r.Member == member)
}

// Apply performs a change. After an error the table is as before. The error wraps ErrDenied if the
// member or the asking client lacks a right. work is the number of bytes that Apply has measured.
func (t Table) Apply(c Change, by Author, known Encodings) (work int, err error) {
	member, allowed := by.Member, by.Allowed
	old, exists := t[c.Name]
	if c.Name == AnonymousAt(member) && old.Member != member { // from the node's time as an observer
		old, exists = Record{}, false
	}
	switch active := exists && !old.Revoked; {
	case c.Op != Add && c.Op != Set && c.Op != Revoke:
		return 0, fmt.Errorf("unknown change %.32q", c.Op)
	case exists && old.Organisation != by.Organisation:
		return 0, fmt.Errorf("%w: the name %s belongs to the organisation %s", ErrDenied, c.Name, old.Organisation)
	case exists && !owns(member, by.Organisation, old):
		return 0, fmt.Errorf("%w: the name %s belongs to the member %s", ErrDenied, c.Name, old.Member)
	case c.Op == Add && active:
		return 0, fmt.Errorf("the client %s exists", c.Name)
	case c.Op != Add && !active:
		return 0, fmt.Errorf("there is no client %.80q", c.Name)
	}
	if err := c.permit(old, member, allowed); err != nil {
		return 0, err
	}
	next := Record{Name: c.Name, Member: member, Organisation: by.Organisation, Revoked: c.Op == Revoke}
	if !next.Revoked {
		if err := c.fill(&next, old); err != nil {
			return maxRecordBytes, err
		}
		if work, err = t.admit(next, known); err != nil {
			return work, err
		}
	}
	t[c.Name] = next
	delete(known, c.Name)
	return work, nil
}

// permit refuses a grant beyond the rights of the member or the manager.
func (c Change) permit(old Record, member string, allowed Rights) error {
	var granted Rights
	if c.Rights != nil {
		granted = *c.Rights
	}
	if right := allowed.lacks(granted); right != "" {
		return fmt.Errorf("%w: the administrators do not allow the member %s to grant %s; it has %v", ErrDenied, member, right, allowed)
	}
	if right := allowed.lacks(old.Rights); right != "" && old.Member != member && c.Op != Revoke {
		return fmt.Errorf("%w: the administrators do not allow the member %s to take over a client with %s", ErrDenied, member, right)
	}
	for _, rights := range []Rights{old.Rights, granted} {
		if c.Within != nil && c.Within.lacks(rights) != "" {
			return fmt.Errorf("%w: %.80s cannot manage a client with %s, which it lacks itself", ErrDenied, c.By, c.Within.lacks(rights))
		}
	}
	return nil
}

// fill gives next the content of old after the change.
func (c Change) fill(next *Record, old Record) error {
	next.Rights, next.Limits, next.Credentials = old.Rights, make(map[string]string), slices.Clone(old.Credentials)
	if c.Rights != nil {
		next.Rights = *c.Rights
	}
	maps.Copy(next.Limits, old.Limits)
	maps.Copy(next.Limits, c.Limits)
	maps.DeleteFunc(next.Limits, func(_, value string) bool { return value == "" })
	for _, id := range c.Drop {
		i := slices.IndexFunc(next.Credentials, func(c Credential) bool { return c.ID() == id })
		if i < 0 {
			return fmt.Errorf("the client %s has no credential %.32q", c.Name, id)
		}
		next.Credentials = slices.Delete(next.Credentials, i, i+1)
	}
	for _, added := range c.Credentials[:min(len(c.Credentials), maxCredentials+1)] {
		next.Credentials = append(slices.DeleteFunc(next.Credentials, added.replaces), added)
	}
	return next.Validate()
}

// admit checks a record against the others of its member, and returns their total size.
func (t Table) admit(r Record, known Encodings) (size int, err error) {
	size, taken := r.size(), false
	for _, other := range t {
		if other.Name == r.Name || other.Member != r.Member {
			continue
		}
		size += len(known.Of(other))
		for _, c := range r.Credentials {
			taken = taken || c.Issuer != nil && slices.ContainsFunc(other.Credentials, c.replaces)
		}
	}
	switch {
	case taken:
		return size, errors.New("another client has this subject of the issuer")
	case size > maxMemberBytes:
		return size, fmt.Errorf("the clients of one member take at most %d bytes", maxMemberBytes)
	}
	return size, nil
}
