package rpc

import (
	"bytes"
	"context"
	"encoding/json"
	"reflect"
)

// A method decodes the arguments of a call. The invocation may run only if all were valid.
type method func(*arguments) invocation

type invocation func(context.Context) (any, error)

// methods returns the methods that go-ethereum's server makes of a receiver.
func methods(namespace string, receiver any) map[string]method {
	all := make(map[string]method)
	for m := range reflect.TypeOf(receiver).Methods() {
		if kind, in, _ := signature(m.Type); kind == isMethod {
			all[namespace+"_"+lowerFirst(m.Name)] = reflected(reflect.ValueOf(receiver), m, in)
		}
	}
	for name, m := range frequentMethods(receiver) {
		all[namespace+"_"+name] = m
	}
	return all
}

// frequentMethods returns the methods of a receiver that are called without reflection.
func frequentMethods(receiver any) map[string]method {
	switch api := receiver.(type) {
	case *submitAPI:
		return map[string]method{"sendRawTransaction": method1(api.SendRawTransaction), "sendRawTransactionSync": method2(api.SendRawTransactionSync)}
	case *stateAPI:
		return map[string]method{"getBalance": method2(api.GetBalance), "getCode": method2(api.GetCode), "getTransactionCount": method2(api.GetTransactionCount)}
	case *callAPI:
		return map[string]method{"call": method4(api.Call), "estimateGas": method4(api.EstimateGas)}
	case *filterAPI:
		return map[string]method{"getLogs": method1(api.GetLogs)}
	case *chainAPI:
		return map[string]method{"blockNumber": getter0(api.BlockNumber), "chainId": getter0(api.ChainId)}
	case *feeAPI:
		return map[string]method{"gasPrice": getter0(api.GasPrice)}
	case *blockAPI:
		return map[string]method{
			"getTransactionByHash": getter1(api.GetTransactionByHash), "getTransactionReceipt": getter1(api.GetTransactionReceipt),
			"getBlockByHash": getter2(api.GetBlockByHash), "getBlockByNumber": getter2(api.GetBlockByNumber),
		}
	}
	return nil
}

// The digit in these names is the number of arguments. A getter has no context and no error.

func getter0[R any](f func() R) method {
	return func(*arguments) invocation {
		return func(context.Context) (any, error) { return f(), nil }
	}
}

func getter1[A, R any](f func(A) R) method {
	return func(args *arguments) invocation {
		a := argument[A](args)
		return func(context.Context) (any, error) { return f(a), nil }
	}
}

func getter2[A, B, R any](f func(A, B) R) method {
	return func(args *arguments) invocation {
		a, b := argument[A](args), argument[B](args)
		return func(context.Context) (any, error) { return f(a, b), nil }
	}
}

func method1[A, R any](f func(context.Context, A) (R, error)) method {
	return func(args *arguments) invocation {
		a := argument[A](args)
		return func(ctx context.Context) (any, error) { return f(ctx, a) }
	}
}

func method2[A, B, R any](f func(context.Context, A, B) (R, error)) method {
	return func(args *arguments) invocation {
		a, b := argument[A](args), argument[B](args)
		return func(ctx context.Context) (any, error) { return f(ctx, a, b) }
	}
}

func method4[A, B, C, D, R any](f func(context.Context, A, B, C, D) (R, error)) method {
	return func(args *arguments) invocation {
		a, b, c, d := argument[A](args), argument[B](args), argument[C](args), argument[D](args)
		return func(ctx context.Context) (any, error) { return f(ctx, a, b, c, d) }
	}
}

// reflected returns a method of any signature. in are the types of its arguments in JSON.
func reflected(receiver reflect.Value, m reflect.Method, in []reflect.Type) method {
	first := m.Type.NumIn() - len(in) // after the receiver, and perhaps a context
	return func(args *arguments) invocation {
		values := make([]reflect.Value, first, first+len(in))
		for _, t := range in {
			value := reflect.New(t)
			args.next(value.Interface(), t)
			values = append(values, value.Elem())
		}
		return func(ctx context.Context) (result any, err error) {
			copy(values[:first], []reflect.Value{receiver, reflect.ValueOf(ctx)})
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
}

// arguments are the parameters of a call that are not decoded yet. Each one is valid JSON.
type arguments struct {
	rest    []json.RawMessage
	invalid bool // an earlier one was
}

func argument[T any](args *arguments) (value T) {
	args.next(&value, reflect.TypeFor[T]())
	return value
}

// next decodes the next argument, of type t. Only a pointer may be null or missing.
func (a *arguments) next(into any, t reflect.Type) {
	value := null
	if len(a.rest) > 0 {
		value, a.rest = a.rest[0], a.rest[1:]
	}
	switch self, decodes := into.(json.Unmarshaler); {
	case a.invalid:
	case bytes.Equal(value, null):
		a.invalid = t.Kind() != reflect.Pointer
	case decodes: // json.Unmarshal would validate the value again
		a.invalid = self.UnmarshalJSON(value) != nil
	default:
		a.invalid = json.Unmarshal(value, into) != nil
	}
}
