package jsonrpc

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"strings"

	"ledgerd/apps/kit/access"
)

// Require sets the right that clients need for namespaces, for methods, or for the patterns of
// Handle. A method's right replaces its namespace's, and the zero Right admits every client with any
// right. Without a call of Require, clients need log:admin. Calls that need access.Admin are audited.
func (s *Server) Require(right access.Right, names ...string) {
	for _, name := range names {
		s.rights[name] = right
	}
}

// Enforced reports whether the network has named clients.
func (s *Server) Enforced() bool { return s.opts.Gate.Enforced() }

// Knows reports whether the right rpc:name may mean something: a method, a namespace, or a handler's
// path without slashes. A namespace that only other nodes serve counts with any method.
func (s *Server) Knows(name string) bool {
	namespace, method, _ := strings.Cut(name, "_")
	_, declared := s.rights[namespace]
	handled := slices.ContainsFunc(slices.Collect(maps.Keys(s.handlers)), func(pattern string) bool { return handlerName(pattern) == name })
	return s.methods[name] != nil || handled || !s.Serves(namespace) || declared && (method == "" || method == "subscribe")
}

func handlerName(pattern string) string {
	name, _, _ := strings.Cut(pattern[1:], "/")
	return name
}

// authorize returns the error for a client that may not call a method, or nil.
func (s *Server) authorize(ctx context.Context, method string) error {
	key := method
	if _, own := s.rights[method]; !own {
		key, _, _ = strings.Cut(method, "_")
	}
	if err := s.check(access.ClientOf(ctx), key, method); err != nil {
		return Errorf(CodeUnauthorized, "%v", err)
	}
	return nil
}

// check tests the right that Require has set for key, and the right rpc:name.
func (s *Server) check(client *access.Client, key, name string) error {
	right, declared := s.rights[key]
	if !declared {
		right = access.Right{Scope: access.Log, Level: access.Admin}
	} else if right == (access.Right{}) {
		return client.CheckAny()
	}
	err := cmp.Or(client.Check(right.Scope, right.Level), client.CheckMethod(name))
	if err != nil {
		s.refused("rights")
	} else if right.Level == access.Admin {
		client.Audit(name)
	}
	return err
}

// login returns the client of a proof, unless the client has no right at all.
func (s *Server) login(ctx context.Context, proof access.Proof) (*access.Client, error) {
	client, err := s.opts.Gate.Login(ctx, proof)
	if err == nil {
		err = client.CheckAny()
	}
	if err != nil {
		s.refused("token")
	}
	return client, err
}

// authenticate calls h for a request with a valid proof or session, and refuses others. The context
// of the request gets the Caller and the access.Client. If the request lasts, as a stream does, the
// context ends with the client.
func (s *Server) authenticate(h http.HandlerFunc, lasts bool, w http.ResponseWriter, r *http.Request) {
	proof := access.ProofOf(r)
	proof.ForeignPage = !fromOwnPage(r)
	ctx, caller := r.Context(), Caller{Addr: r.RemoteAddr, Agent: r.UserAgent(), ForeignPage: proof.ForeignPage}
	if session, _ := s.sessionOf(r); session != nil {
		if proof.Connection != nil {
			if err := proof.Connection.CountFor(session.client); err != nil {
				access.Refuse(w, err)
				return
			}
		}
		session.serve(h, w, r.WithContext(WithCaller(ctx, caller.as(session.client))))
		return
	}
	client, err := s.login(ctx, proof)
	switch ctx = WithCaller(ctx, caller.as(client)); {
	case err != nil:
		access.Refuse(w, err)
	case lasts:
		client.Serve(h, w, r.WithContext(ctx))
	default:
		h(w, r.WithContext(access.WithClient(ctx, client)))
	}
}

// guarded returns the handler of a pattern, behind the check of its right.
func (s *Server) guarded(pattern string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if err := s.check(access.ClientOf(r.Context()), pattern, handlerName(pattern)); err != nil {
			access.Refuse(w, err)
			return
		}
		s.handlers[pattern].ServeHTTP(w, r)
	}
}
