package jsonrpc

import (
	"bytes"
	"context"
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// A Func decodes the parameters of a call and returns the result. Each parameter is valid JSON.
type Func func(ctx context.Context, params []json.RawMessage) (any, error)

// A Hook runs in place of every call of a registered method. It may answer the call itself, or
// call next, which is the method.
type Hook func(ctx context.Context, method string, params []json.RawMessage, next Func) (any, error)

// A Method describes a Go method that Register has added.
type Method struct {
	Namespace string
	Name      string // without the namespace, such as "getBalance"
	Receiver  reflect.Type
	Params    []reflect.Type // without the context
	Result    reflect.Type   // nil: none. A Subscription makes the method a subscription
}

var (
	contextType      = reflect.TypeFor[context.Context]()
	errorType        = reflect.TypeFor[error]()
	subscriptionType = reflect.TypeFor[Subscription]()
)

// Register adds the exported methods of a receiver, unless the server does not serve the namespace.
// The method GetFoo becomes <namespace>_getFoo. A method may take a context first, and may return a
// result, an error, or both; Register panics for other signatures. A client may omit parameters
// that are pointers.
//
// Register, RegisterFunc, SetHook, SetEncoder, Handle and Require must be called before Serve.
func (s *Server) Register(namespace string, receiver any) {
	if !s.Serves(namespace) {
		return
	}
	value := reflect.ValueOf(receiver)
	for goMethod := range value.Type().Methods() {
		m := describe(namespace, value.Type(), goMethod)
		s.registered = append(s.registered, m)
		if m.Result == subscriptionType {
			s.subscriptions[namespace+"_"+m.Name] = reflected(value, goMethod, m.Params, 1)
		} else {
			s.methods[namespace+"_"+m.Name] = reflected(value, goMethod, m.Params, 0)
		}
	}
}

// RegisterFunc adds or replaces the method with a name, such as "eth_call", unless the server does
// not serve the name's namespace. Use it with Func1 and its siblings to call a frequent method
// without reflection.
func (s *Server) RegisterFunc(name string, f Func) {
	if namespace, _, _ := strings.Cut(name, "_"); s.Serves(namespace) {
		s.methods[name] = f
	}
}

// Func returns the method with a name, nil if there is none.
func (s *Server) Func(name string) Func { return s.methods[name] }

// SetHook sets the server's only Hook.
func (s *Server) SetHook(h Hook) { s.hook = h }

// A Precondition runs before the Hook and the method of each call. It may wait, and its error is the answer.
type Precondition func(ctx context.Context, method string, params []json.RawMessage) error

// SetPrecondition sets the server's only Precondition.
func (s *Server) SetPrecondition(p Precondition) { s.precondition = p }

// SetEncoder sets a function that encodes frequent results faster than encoding/json. For all other
// results, the function returns nil.
func (s *Server) SetEncoder(encode func(result any) []byte) { s.encode = encode }

// Serves reports whether Options.Namespaces allows a namespace.
func (s *Server) Serves(namespace string) bool {
	return s.opts.Namespaces == nil || slices.Contains(s.opts.Namespaces, namespace) || !slices.Contains(optionalNamespaces, namespace)
}

// Methods returns the methods that Register has added. The caller must not change them.
func (s *Server) Methods() []Method { return s.registered }

// rpcAPI is the rpc_ namespace.
type rpcAPI struct{ server *Server }

// Modules returns the namespaces that are served, with their versions.
func (api rpcAPI) Modules() map[string]string {
	modules := make(map[string]string)
	for _, m := range api.server.registered {
		modules[m.Namespace] = "1.0"
	}
	return modules
}

func describe(namespace string, receiver reflect.Type, goMethod reflect.Method) Method {
	first, size := utf8.DecodeRuneInString(goMethod.Name)
	m := Method{Namespace: namespace, Name: string(unicode.ToLower(first)) + goMethod.Name[size:], Receiver: receiver}
	m.Params = slices.Collect(goMethod.Type.Ins())[1:] // without the receiver
	if len(m.Params) > 0 && m.Params[0] == contextType {
		m.Params = m.Params[1:]
	}
	results := slices.Collect(goMethod.Type.Outs())
	if len(results) > 0 && results[len(results)-1] == errorType {
		results = results[:len(results)-1]
	}
	switch len(results) {
	case 0:
	case 1:
		m.Result = results[0]
	default:
		panic("jsonrpc: " + receiver.String() + "." + goMethod.Name + " has more than one result")
	}
	return m
}

// reflected returns the Func of a method with any signature. The method's parameters have the types
// in, and begin at index skip of the call's parameters.
func reflected(receiver reflect.Value, m reflect.Method, in []reflect.Type, skip int) Func {
	first := m.Type.NumIn() - len(in) // after the receiver, and perhaps a context
	return func(ctx context.Context, params []json.RawMessage) (result any, err error) {
		args := arguments{params: params, index: skip}
		values := make([]reflect.Value, first, first+len(in))
		copy(values, []reflect.Value{receiver, reflect.ValueOf(ctx)})
		for _, t := range in {
			value := reflect.New(t)
			args.next(value.Interface(), t)
			values = append(values, value.Elem())
		}
		if err := args.check(); err != nil {
			return nil, err
		}
		for _, out := range m.Func.Call(values) {
			if out.Type() == errorType {
				err, _ = out.Interface().(error)
			} else {
				result = out.Interface()
			}
		}
		return result, err
	}
}

// Getter0 returns the Func of a function without parameters, context and error.
func Getter0[R any](f func() R) Func {
	return func(_ context.Context, params []json.RawMessage) (any, error) {
		args := arguments{params: params}
		if err := args.check(); err != nil {
			return nil, err
		}
		return f(), nil
	}
}

// Func1 returns the Func of a function with one parameter.
func Func1[A, R any](f func(context.Context, A) (R, error)) Func {
	return func(ctx context.Context, params []json.RawMessage) (any, error) {
		args := arguments{params: params}
		a := argument[A](&args)
		if err := args.check(); err != nil {
			return nil, err
		}
		return f(ctx, a)
	}
}

// Func2 is Func1 for two parameters.
func Func2[A, B, R any](f func(context.Context, A, B) (R, error)) Func {
	return func(ctx context.Context, params []json.RawMessage) (any, error) {
		args := arguments{params: params}
		a, b := argument[A](&args), argument[B](&args)
		if err := args.check(); err != nil {
			return nil, err
		}
		return f(ctx, a, b)
	}
}

// Func4 is Func1 for four parameters.
func Func4[A, B, C, D, R any](f func(context.Context, A, B, C, D) (R, error)) Func {
	return func(ctx context.Context, params []json.RawMessage) (any, error) {
		args := arguments{params: params}
		a, b, c, d := argument[A](&args), argument[B](&args), argument[C](&args), argument[D](&args)
		if err := args.check(); err != nil {
			return nil, err
		}
		return f(ctx, a, b, c, d)
	}
}

// arguments decodes the parameters of a call in order.
type arguments struct {
	params []json.RawMessage
	index  int   // of the next parameter
	err    error // of the first invalid parameter
}

func argument[T any](args *arguments) (value T) {
	args.next(&value, reflect.TypeFor[T]())
	return value
}

// next decodes the next parameter, of type t. Only a pointer may be null or missing.
func (a *arguments) next(into any, t reflect.Type) {
	i, value := a.index, null
	if a.index++; i < len(a.params) {
		value = a.params[i]
	}
	var err error
	switch self, decodes := into.(json.Unmarshaler); {
	case a.err != nil:
	case bytes.Equal(value, null):
		if t.Kind() != reflect.Pointer {
			a.err = Errorf(CodeInvalidParams, "missing value for required argument %d", i)
		}
	case decodes: // json.Unmarshal would validate the value again
		err = self.UnmarshalJSON(value)
	default:
		err = json.Unmarshal(value, into)
	}
	if err != nil {
		a.err = Errorf(CodeInvalidParams, "invalid argument %d: %v", i, err)
	}
}

// check returns an error if a parameter was invalid, or if parameters remain.
func (a *arguments) check() error {
	if a.err == nil && a.index < len(a.params) {
		return Errorf(CodeInvalidParams, "too many arguments, want at most %d", a.index)
	}
	return a.err
}
