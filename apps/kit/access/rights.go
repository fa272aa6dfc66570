package access

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// The scopes of rights that every node has, beside its applications.
const (
	App     = "access"  // the clients; also the name of the application that replicates them
	Log     = "log"     // the shared log, and the node itself
	Metrics = "metrics" // Prometheus's endpoint

	anyScope = "*"
	rpcScope = "rpc"
)

// A Level is what a client may do with an application. Write includes Read, and Admin includes
// Write. No level includes Raw.
type Level uint8

// The levels.
const (
	Read Level = iota + 1
	Write
	Admin
	Raw // read the payloads in the log, where the application's own rules do not apply
)

var levelNames = []string{"", "read", "write", "admin", "raw"}

func (l Level) String() string { return levelNames[l] }

func (l Level) includes(other Level) bool { return l == other || l != Raw && l > other }

// A Right is a level in a scope. The scope is an application, Log, Metrics, or "*" for all.
type Right struct {
	Scope string
	Level Level
}

func (r Right) String() string { return r.Scope + ":" + r.Level.String() }

// Rights are a set of rights, which may be narrowed to some resources, and to some methods of
// JSON-RPC. The zero value allows nothing. Rights are immutable.
type Rights struct {
	list      []Right
	resources []resourceRight
	methods   []string // namespaces and methods; nil: all, empty: none
}

const maxRights = 128

var (
	scopeForm  = regexp.MustCompile(`^([a-z0-9-]{1,64}|\*)$`)
	methodForm = regexp.MustCompile(`^[a-z0-9]{1,32}(_\w{1,64})?$`)
)

// ParseRights reads rights that commas or spaces separate, such as "ledger:write,rpc:eth". The word
// "none" adds no right.
func ParseRights(text string) (r Rights, err error) {
	words := strings.FieldsFunc(text, func(c rune) bool { return c == ',' || c == ' ' })
	if len(words) > maxRights {
		return r, fmt.Errorf("%d rights, at most %d", len(words), maxRights)
	}
	slices.Sort(words)
	for _, word := range slices.Compact(words) {
		scope, what, _ := strings.Cut(word, ":")
		switch level := slices.Index(levelNames, what); {
		case word == "none":
		case strings.Contains(what, ":"):
			right, err := parseResourceRight(word)
			if err != nil {
				return Rights{}, err
			}
			r.resources = append(r.resources, right)
		case scope == rpcScope && methodForm.MatchString(what):
			r.methods = append(r.methods, what)
		case scope == App && what == Raw.String():
			return Rights{}, fmt.Errorf("nobody gets %s, because these payloads have the verifiers of passwords", word)
		case level > 0 && scopeForm.MatchString(scope):
			r.list = append(r.list, Right{scope, Level(level)})
		default:
			return Rights{}, fmt.Errorf("%.80q is not a right; write APP:read, APP:write, APP:admin, APP:raw, APP:LEVEL:KIND/NAME, rpc:NAMESPACE or rpc:METHOD", word)
		}
	}
	return r, nil
}

// String returns the text that ParseRights reads.
func (r Rights) String() string {
	var words []string
	for _, right := range r.all() {
		words = append(words, right.String())
	}
	for _, method := range r.methods {
		words = append(words, rpcScope+":"+method)
	}
	if r.methods != nil && len(r.methods) == 0 {
		words = append(words, rpcScope+":none")
	}
	return cmp.Or(strings.Join(words, ","), "none")
}

// MarshalText implements encoding.TextMarshaler.
func (r Rights) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalText is ParseRights.
func (r *Rights) UnmarshalText(text []byte) (err error) {
	*r, err = ParseRights(string(text))
	return err
}

// Names returns the scopes other than "*", and the namespaces and methods, so that the caller can
// refuse a misspelled one. The caller must not change them.
func (r Rights) Names() (scopes, methods []string) {
	for _, right := range r.all() {
		if right.Scope != anyScope {
			scopes = append(scopes, right.Scope)
		}
	}
	return scopes, r.methods
}

// all returns the rights for whole scopes, and then the narrowed ones.
func (r Rights) all() (all []resourceRight) {
	for _, right := range r.list {
		all = append(all, resourceRight{Right: right})
	}
	return append(all, r.resources...)
}

func (r Rights) empty() bool { return len(r.list)+len(r.resources) == 0 }

// Allows reports whether the rights include a level in a whole scope (invariant 6).
func (r Rights) Allows(scope string, level Level) bool {
	for _, right := range r.list {
		if (right.Scope == scope || right.Scope == anyScope) && right.Level.includes(level) {
			return scope != App || level != Raw // invariant 4
		}
	}
	return false
}

// allowsMethod reports whether the rights include a method, or a whole namespace.
func (r Rights) allowsMethod(name string) bool {
	if r.methods == nil {
		return true
	}
	namespace, _, _ := strings.Cut(name, "_")
	return slices.Contains(r.methods, namespace) || slices.Contains(r.methods, name)
}

// lacks returns a right of wanted that r does not have, or "".
func (r Rights) lacks(wanted Rights) string {
	for _, right := range wanted.all() {
		if !r.covers(right) {
			return right.String()
		}
	}
	if !wanted.empty() && wanted.methods == nil && r.methods != nil {
		return "all methods of JSON-RPC"
	}
	for _, method := range wanted.methods {
		if !r.allowsMethod(method) {
			return rpcScope + ":" + method
		}
	}
	return ""
}

// intersect returns the rights that both r and other have.
func (r Rights) intersect(other Rights) (both Rights) {
	for _, right := range slices.Concat(r.list, other.list) {
		for level := Raw; level >= Read; level-- {
			if r.Allows(right.Scope, level) && other.Allows(right.Scope, level) && !both.Allows(right.Scope, level) {
				both.list = append(both.list, Right{right.Scope, level})
			}
		}
	}
	// Two sets of resources are disjoint, or one includes the other.
	for _, right := range slices.Concat(r.resources, other.resources) {
		for ; right.Level >= Read; right.Level-- {
			if r.covers(right) && other.covers(right) && !both.covers(right) {
				both.resources = append(both.resources, right)
			}
		}
	}
	if r.methods != nil || other.methods != nil {
		both.methods = []string{}
	}
	for _, method := range slices.Concat(r.methods, other.methods) {
		if r.allowsMethod(method) && other.allowsMethod(method) && !both.allowsMethod(method) {
			both.methods = append(both.methods, method)
		}
	}
	return both
}

// AllowParam is the parameter of App with the rights that a member may grant and serve. The
// parameter AllowParam.NAME replaces it for one node.
const AllowParam = "allow"

// NodeRights returns the rights that the administrators allow a node. params belong to App.
// Without a parameter, the node has all rights. With a malformed one, it has none.
func NodeRights(params map[string]string, node string) Rights {
	for _, name := range []string{AllowParam + "." + node, AllowParam} {
		if params[name] != "" {
			rights, _ := ParseRights(params[name])
			return rights
		}
	}
	return Rights{list: []Right{{anyScope, Admin}, {anyScope, Raw}}}
}
