package functions

import (
	"fmt"
	"slices"
	"strings"

	"github.com/ncruces/go-sqlite3"
)

// A Kind says where a function may be called.
type Kind int

// The kinds of functions. Casts and operators are scalar.
const (
	Scalar Kind = iota
	Aggregate
	Window
	Rows
)

// A Function is a cast, an operator or a function of the table, for one list of argument types.
type Function struct {
	Name     string
	Args     []*Type
	Result   *Type    // of the last column, if there are several
	Columns  []Column // of Rows
	Kind     Kind
	Variadic bool // the last argument repeats
	Implicit bool // a cast that PostgreSQL applies by itself
	Stable   bool // the result depends on the session

	lax       bool // NULL as an argument does not make the result NULL
	exact     int  // the place, from 1, of an argument that must have its type without a cast; 0: none
	signature string
	body      any // see entry
}

// A Column belongs to the rows of a function. A function's only column may have no name.
type Column struct {
	Name string
	Type *Type
}

// sessionBody is the type of session, the body of the functions that the Session computes.
type sessionBody struct{}

var session sessionBody

var listed, byName = expand(slices.Concat(casts, operators, numbers, texts, times, arrays, rowFunctions, aggregates, catalogue))

// All returns the functions of the table.
func All() []*Function {
	return slices.DeleteFunc(slices.Clone(listed), func(f *Function) bool { return f.body == nil })
}

func expand(table []entry) (all []*Function, byName map[string][]*Function) {
	byName = make(map[string][]*Function)
	for _, e := range table {
		head, rest, _ := strings.Cut(e.signature, "(")
		args, rest, _ := strings.Cut(rest, ") ")
		result, set, _ := strings.Cut(rest, " for ")
		template, names := flagsOf(strings.Fields(head))
		args, template.Variadic = strings.CutSuffix(args, "...")
		if slices.Contains([]string{"elements", "ordered", "ordered documents", "printable", "sorted", "elements sorted"}, set) { // polymorphic in PostgreSQL
			template.exact = 1 + strings.Count(args[:strings.IndexByte(args+"T", 'T')], ",")
		}
		for t := range strings.SplitSeq(typeSets.Replace(set), " ") {
			for _, name := range names {
				f, instance := template, strings.NewReplacer("T[]", "_"+t, "T", t, ",", "")
				f.Name, f.body, f.signature = name, e.body, name+"("+instance.Replace(args)+") "+instance.Replace(result)
				f.setTypes(strings.Fields(instance.Replace(args)), strings.Fields(instance.Replace(result)))
				all, byName[name] = append(all, &f), append(byName[name], &f)
			}
		}
	}
	return all, byName
}

func flagsOf(words []string) (f Function, names []string) {
	flags := map[string]*bool{"implicit": &f.Implicit, "stable": &f.Stable, "lax": &f.lax}
	for _, word := range words {
		if kind := slices.Index([]string{"", "aggregate", "window", "rows"}, word); kind > 0 {
			f.Kind = Kind(kind)
		} else if flags[word] != nil {
			*flags[word] = true
		} else {
			names = append(names, word)
		}
	}
	return f, names
}

func (f *Function) setTypes(args, results []string) {
	for _, name := range args {
		f.Args = append(f.Args, tableType(name))
	}
	for _, result := range results {
		colon := strings.IndexByte(result, ':')
		f.Result = tableType(result[colon+1:])
		f.Columns = append(f.Columns, Column{result[:max(0, colon)], f.Result})
	}
}

// String returns the signature.
func (f *Function) String() string { return f.signature }

// Strict reports whether the result is NULL if an argument is NULL.
func (f *Function) Strict() bool { return f.Kind == Scalar && !f.lax }

// Immutable reports whether PostgreSQL certainly evaluates a call with constants before it reads rows.
func (f *Function) Immutable() bool {
	return !slices.ContainsFunc(append([]*Type{f.Result}, f.Args...), func(t *Type) bool { return !strings.ContainsRune("BNS", rune(t.Category)) || t.IsAlias() })
}

// Arg returns the type of an argument.
func (f *Function) Arg(i int) *Type { return f.Args[min(i, len(f.Args)-1)] }

// SQL returns a call in SQLite. A function of the kind Rows has the columns c1, c2, … and place.
func (f *Function) SQL(args ...string) string {
	name, builtIn := f.body.(string)
	if !builtIn {
		name = sqlite3.QuoteIdentifier(f.signature)
	} else if f.Kind == Scalar {
		operands := make([]any, len(args))
		for i, arg := range args {
			operands[i] = arg
		}
		return fmt.Sprintf(name, operands...)
	}
	return name + "(" + strings.Join(args, ", ") + ")"
}

var castsByTypes = func() map[[2]*Type]*Function {
	index := make(map[[2]*Type]*Function)
	for _, f := range byName[".cast"] {
		index[[2]*Type{f.Args[0], f.Result}] = f
	}
	return index
}()

// Cast returns the cast between two types, nil if the table has none.
func Cast(from, to *Type) *Function { return castsByTypes[[2]*Type{from, to}] }

// Converts reports whether a value of one type can stand where another type is wanted.
func Converts(from, to *Type) bool {
	return from == to || from == Unknown || Cast(from, to) != nil && Cast(from, to).Implicit
}

// Common returns the type of CASE, UNION and the like (PostgreSQL's manual, section 10.5), or nil.
func Common(types []*Type) *Type {
	common := Unknown
	for _, t := range types {
		switch {
		case t == Unknown:
		case common != Unknown && t.Category != common.Category:
			return nil
		case common == Unknown || !common.preferred() && Converts(common, t) && !Converts(t, common):
			common = t
		}
	}
	if common == Unknown {
		return Text
	}
	if slices.ContainsFunc(types, func(t *Type) bool { return !Converts(t, common) }) {
		return nil
	}
	return common
}

// Resolve returns the operator or function that PostgreSQL chooses for arguments of these types (its
// manual, sections 10.2 and 10.3). The result is nil if the choice is ambiguous or not in the
// table.
func Resolve(name string, args []*Type) *Function {
	found := slices.DeleteFunc(slices.Clone(byName[name]), func(f *Function) bool { return !f.accepts(args) })
	if isOperator := len(args) == 2 && strings.ContainsAny(name[:1], "+-*/%^<>=!~&|#"); isOperator && (args[0] == Unknown) != (args[1] == Unknown) {
		known := Common(args)
		found = best(found, args[:1], func(f *Function, _ int) bool { return f.Args[0] == known && f.Args[1] == known })
	}
	found = best(found, args, func(f *Function, i int) bool { return f.Arg(i) == args[i] })
	found = best(found, args, func(f *Function, i int) bool {
		return f.Arg(i) == args[i] || f.Arg(i).preferred() && f.Arg(i).Category == args[i].Category
	})
	if found = forUnknowns(found, args); len(found) != 1 || found[0].body == nil {
		return nil
	}
	return found[0]
}

func (f *Function) accepts(args []*Type) bool {
	if len(args) != len(f.Args) && (!f.Variadic || len(args) < len(f.Args)) {
		return false
	}
	for i, t := range args {
		if i+1 == f.exact && t != f.Arg(i) || f.Arg(i).OID != 0 && !Converts(t, f.Arg(i)) {
			return false
		}
	}
	return true
}

// best keeps the functions with the most arguments that fit.
func best(all []*Function, args []*Type, fits func(f *Function, i int) bool) (kept []*Function) {
	most := 0
	for _, f := range all {
		n := 0
		for i := range args {
			if fits(f, i) {
				n++
			}
		}
		if n > most {
			most, kept = n, nil
		}
		if n == most {
			kept = append(kept, f)
		}
	}
	return kept
}

// forUnknowns chooses by the categories at the places of unknown arguments, and then by the type of
// the other arguments.
func forUnknowns(all []*Function, args []*Type) []*Function {
	kept := all
	for i, t := range args {
		if t != Unknown || len(all) < 2 {
			continue
		}
		category := all[0].Arg(i).Category
		if slices.ContainsFunc(all, func(f *Function) bool { return f.Arg(i).Category == 'S' }) {
			category = 'S'
		} else if slices.ContainsFunc(all, func(f *Function) bool { return f.Arg(i).Category != category }) {
			kept = all
			break
		}
		kept = slices.DeleteFunc(slices.Clone(kept), func(f *Function) bool { return f.Arg(i).Category != category })
		kept = best(kept, args[:1], func(f *Function, _ int) bool { return f.Arg(i).preferred() })
	}
	known := slices.Compact(slices.DeleteFunc(slices.Clone(args), func(t *Type) bool { return t == Unknown }))
	if len(kept) < 2 || len(known) != 1 {
		return kept
	}
	return slices.DeleteFunc(slices.Clone(kept), func(f *Function) bool { return !f.accepts(slices.Repeat(known, len(args))) })
}

// KindOf returns the kind of the functions with a name, if the table has any.
func KindOf(name string) (_ Kind, listed bool) {
	if byName[name] == nil {
		return Scalar, false
	}
	return byName[name][0].Kind, true
}
