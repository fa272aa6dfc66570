package server

import (
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
)

// A file of roles has a line for each: the name, the verifier of the password, and options. With
// "read" the role may only use the database ledger; the other options are limits (limits.go).
// Lines that begin with # are comments.
//
//	grafana SCRAM-SHA-256$4096:…$…:… read timeout=10s max_memory=64MiB

// AddRole returns the file with an added role, and the role's new password. An existing role gets
// the new password and only the new options.
func AddRole(file []byte, name string, options ...string) (changed []byte, password string, err error) {
	if name == "" || strings.ContainsAny(name, " \t\r\n#") {
		return nil, "", errors.New("the name of a role is a word without # in it")
	}
	var r role
	if err := r.setOptions(options); err != nil {
		return nil, "", err
	}
	password = rand.Text()
	if r.verifier, err = makeVerifier(password); err != nil {
		return nil, "", err
	}
	var out strings.Builder
	for line := range strings.Lines(string(file)) {
		if fields := strings.Fields(line); len(fields) == 0 || fields[0] != name {
			out.WriteString(strings.TrimRight(line, "\r\n") + "\n")
		}
	}
	fields := append([]string{name, r.verifier.String()}, options...)
	return []byte(out.String() + strings.Join(fields, " ") + "\n"), password, nil
}

func parseRoles(file []byte) (roles []role, err error) {
	n := 0
	for line := range strings.Lines(string(file)) {
		n++
		fields := strings.Fields(line)
		if len(fields) == 0 || strings.HasPrefix(fields[0], "#") {
			continue
		}
		if len(fields) < 2 {
			return nil, fmt.Errorf("line %d: want NAME VERIFIER [read] [LIMIT=VALUE ...]", n)
		}
		r := role{name: fields[0]}
		if r.verifier, err = parseVerifier(fields[1]); err != nil {
			return nil, fmt.Errorf("line %d: %w", n, err)
		}
		if err := r.setOptions(fields[2:]); err != nil {
			return nil, fmt.Errorf("line %d: %w", n, err)
		}
		roles = append(roles, r)
	}
	if len(roles) == 0 {
		return nil, errors.New("the file has no roles")
	}
	return roles, nil
}

func (r *role) setOptions(options []string) error {
	seen := make(map[string]bool)
	for _, option := range options {
		name, value, hasValue := strings.Cut(option, "=")
		switch {
		case seen[name]:
			return fmt.Errorf("%s is given twice", name)
		case name == "read" && hasValue:
			return errors.New("read takes no value")
		case name == "read":
			r.readOnly = true
		default:
			if err := r.limits.set(name, value); err != nil {
				return err
			}
		}
		seen[name] = true
	}
	return nil
}
