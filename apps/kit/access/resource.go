package access

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// A resourceRight is a Right that is narrowed to one resource, or to all resources of a kind whose
// names have a prefix. Without a kind it stands for the whole Right.
type resourceRight struct {
	Right
	kind, name string
	prefix     bool
}

// resourceForm is KIND/NAME or KIND/PREFIX*. A name has printable ASCII without the star.
var resourceForm = regexp.MustCompile(`^([a-z0-9-]{1,32})/([!-)+-~]{0,255})(\*?)$`)

// parseResourceRight reads APP:LEVEL:KIND/NAME or APP:LEVEL:KIND/PREFIX*.
func parseResourceRight(word string) (resourceRight, error) {
	parts := strings.SplitN(word, ":", 3)
	scope, level, m := parts[0], slices.Index(levelNames, parts[1]), resourceForm.FindStringSubmatch(parts[2])
	switch {
	case level <= 0 || Level(level) == Raw || !scopeForm.MatchString(scope) || m == nil || m[2]+m[3] == "":
		return resourceRight{}, fmt.Errorf("%.80q is not a right; write APP:LEVEL:KIND/NAME or APP:LEVEL:KIND/PREFIX*, with the level read, write or admin", word)
	case slices.Contains([]string{anyScope, rpcScope, App, Log, Metrics}, scope):
		return resourceRight{}, fmt.Errorf("%.80q is not a right, because %s has no resources", word, scope)
	}
	return resourceRight{Right{scope, Level(level)}, m[1], m[2], m[3] != ""}, nil
}

func (r resourceRight) String() string {
	switch {
	case r.kind == "":
		return r.Right.String()
	case r.prefix:
		return fmt.Sprintf("%v:%s/%s*", r.Right, r.kind, r.name)
	}
	return fmt.Sprintf("%v:%s/%.255s", r.Right, r.kind, r.name) // a client may ask for any name
}

func (r resourceRight) includes(other resourceRight) bool {
	if r.Scope != other.Scope || r.kind != other.kind || !r.Level.includes(other.Level) {
		return false
	}
	if r.prefix {
		return strings.HasPrefix(other.name, r.name)
	}
	return r.name == other.name && !other.prefix
}

// covers reports whether r includes a right. Several rights together never include more than one
// of them does, because a prefix also covers names that no right can spell.
func (r Rights) covers(wanted resourceRight) bool {
	return r.Allows(wanted.Scope, wanted.Level) ||
		slices.ContainsFunc(r.resources, func(have resourceRight) bool { return have.includes(wanted) })
}

// Kinds returns the kinds of resources that the rights name in a scope, so that the caller can
// refuse a misspelled one.
func (r Rights) Kinds(scope string) (kinds []string) {
	for _, right := range r.resources {
		if right.Scope == scope {
			kinds = append(kinds, right.kind)
		}
	}
	return kinds
}

// Resources describes the resources of a scope for which the rights have a level, as in "topic shop.*".
func (r Rights) Resources(scope string, level Level) (all []string) {
	for _, right := range r.resources {
		if right.Scope == scope && right.Level.includes(level) {
			_, name, _ := strings.Cut(right.String(), "/")
			all = append(all, right.kind+" "+name)
		}
	}
	return all
}

// NarrowsOnlyWrites reports whether all rights to resources of a scope are as CheckPart needs them.
func (r Rights) NarrowsOnlyWrites(scope string) bool {
	return !slices.ContainsFunc(r.resources, func(right resourceRight) bool {
		return right.Scope == scope && (right.Level != Write || !r.Allows(scope, Read))
	})
}

// CheckResource is Check for one resource of an application, such as the topic "orders". A right
// for the whole scope covers all its resources. A success allocates nothing.
func (c *Client) CheckResource(scope string, level Level, kind, name string) error {
	return c.check(resourceRight{Right: Right{scope, level}, kind: kind, name: name})
}

// CheckSome is Check for the whole scope or for any of its resources. It only admits a client: the
// application must call CheckResource for each resource that it shows or changes.
func (c *Client) CheckSome(scope string, level Level) error {
	if c == nil {
		return nil
	}
	bounds := [...]*Rights{c.rights.Load(), c.within, nil} // any of them may be the narrowest
	if c.relay != nil {
		bounds[2] = c.relay.rights.Load()
	}
	for _, bound := range bounds {
		for i := 0; bound != nil && i < len(bound.resources); i++ {
			if right := bound.resources[i]; right.Scope == scope && right.Level.includes(level) {
				if right.Level = level; c.check(right) == nil {
					return nil
				}
			}
		}
	}
	return c.Check(scope, level)
}

// CheckPart is Check for an application with apps.Kind.WriteResources. For Write, the right to read
// everything and to write any resource is enough. The application checks each write with Policy.
func (c *Client) CheckPart(scope string, level Level) error {
	if level != Write {
		return c.Check(scope, level)
	}
	return cmp.Or(c.CheckSome(scope, Write), c.Check(scope, Read))
}
