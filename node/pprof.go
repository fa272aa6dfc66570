package node

import (
	"bytes"
	"cmp"
	"fmt"
	"net/http"
	"runtime/pprof"
	"strconv"
	"strings"
	"sync"
	"time"

	"ledgerd/apps/kit/access"
	"ledgerd/consensus/wait"
)

const (
	pprofPath = "/debug/pprof/"
	// maxProfileSeconds ends a profile of the CPU within requestTime.
	maxProfileSeconds = 25
)

// pprofRight is what a client needs for a profile, which slows the node down.
var pprofRight = access.Right{Scope: access.Metrics, Level: access.Admin}

// pprofHandler serves profiles for `go tool pprof`, one at a time. They have only names of functions
// and numbers. Package net/http/pprof would also serve the command line, and the arguments in the
// goroutines' stacks, which may be secrets or data of clients.
func pprofHandler() http.Handler {
	var busy sync.Mutex
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name, query := strings.TrimPrefix(r.URL.Path, pprofPath), r.URL.Query()
		seconds, err := strconv.Atoi(cmp.Or(query.Get("seconds"), "10"))
		switch {
		case name != "profile" && name != "heap" && name != "allocs" && name != "goroutine":
			http.Error(w, "the profiles are profile (CPU), heap, allocs and goroutine", http.StatusNotFound)
			return
		case query.Has("debug"), query.Has("seconds") && name != "profile":
			http.Error(w, "there is no text form, and only the profile of the CPU takes seconds", http.StatusBadRequest)
			return
		case err != nil || seconds < 1 || seconds > maxProfileSeconds:
			http.Error(w, fmt.Sprintf("seconds must be from 1 to %d", maxProfileSeconds), http.StatusBadRequest)
			return
		case !busy.TryLock():
			http.Error(w, "another profile is being made", http.StatusTooManyRequests)
			return
		}
		defer busy.Unlock()
		var profile bytes.Buffer
		if name != "profile" {
			err = pprof.Lookup(name).WriteTo(&profile, 0)
		} else if err = pprof.StartCPUProfile(&profile); err == nil {
			err = wait.Sleep(r.Context(), time.Duration(seconds)*time.Second)
			pprof.StopCPUProfile()
		}
		if err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", "application/octet-stream")
		w.Write(profile.Bytes())
	})
}

// protectPprof is pprofHandler behind the check of pprofRight.
func protectPprof(gate *access.Gate) http.Handler {
	profiles := pprofHandler()
	return gate.Protect(pprofRight.Scope, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		client := access.ClientOf(r.Context())
		if err := client.Check(pprofRight.Scope, pprofRight.Level); err != nil {
			access.Refuse(w, err)
			return
		}
		client.Audit("pprof")
		profiles.ServeHTTP(w, r)
	}))
}
