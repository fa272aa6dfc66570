package consensus

import (
	"fmt"
	"strings"
)

// An atomic record belongs to several applications, like a commit record in several streams of Tango
// (SOSP '13, §4.1). Its Record.App has their names in ascending order, joined by "+": kv+ledger+topics.
// So the names outlive the payload, and other applications never load the payload. Package apply has
// the protocol.

// AppAtomic is the application that turns atomic records on. Its own records are the members' decisions
// on them. A replay needs these, so no node drops their payloads.
const AppAtomic = "atomic"

// IsAtomic reports whether a Record.App has several applications.
func IsAtomic(app string) bool { return strings.IndexByte(app, '+') >= 0 }

// AppsOf returns the applications in a Record.App.
func AppsOf(app string) []string { return strings.Split(app, "+") }

// Names reports whether an application is among those in a Record.App.
func Names(app, name string) bool {
	for one := range strings.SplitSeq(app, "+") {
		if one == name {
			return true
		}
	}
	return false
}

// validApps checks a Record.App.
func validApps(app string) error {
	if !IsAtomic(app) || len(app) > maxAppBytes {
		return validName("app", app, maxAppBytes)
	}
	last := ""
	for name := range strings.SplitSeq(app, "+") {
		if err := validName("app", name, maxAppBytes); err != nil {
			return err
		}
		if name <= last || name == AppLog || name == AppClock || name == AppAtomic {
			return fmt.Errorf("%w: app %q: want applications with parts, in ascending order", ErrInvalid, app)
		}
		last = name
	}
	return nil
}

// Lacks returns an application that the records of a Record.App need and the spec does not have, or "".
func (s Spec) Lacks(app string) string {
	if IsAtomic(app) && !s.Runs(AppAtomic) {
		return AppAtomic
	}
	for name := range strings.SplitSeq(app, "+") {
		if !s.Runs(name) && name != AppClock {
			return name
		}
	}
	return ""
}
