package zookeeper

import (
	"errors"
	"time"

	"ledgerd/apps"
	"ledgerd/consensus"
)

// The parameters of the application, beside those of all applications.
const (
	// budgetParam is the budget of a large request, and of the end of a session, as an apps.Meter counts it.
	budgetParam = "write_budget"
	// sweepParam is the interval at which containers without children are deleted, and nodes whose time
	// to live is over (znode.container.checkIntervalMs).
	sweepParam = "container_check_interval"
	// SessionsParam bounds the sessions of the network.
	SessionsParam = "max_sessions"

	defaultBudget = 32 * apps.Budget // pays for as many small nodes as the largest request can name
	defaultSweep  = 10 * time.Second
)

// rules are what the segment of an entry says about Apply.
type rules struct {
	old          bool // the version is OldestRules
	budget       int
	sessionLimit int
	sweepEvery   time.Duration
}

func rulesOf(version uint32, params map[string]string) rules {
	r := rules{old: version == OldestRules, budget: defaultBudget, sweepEvery: defaultSweep, sessionLimit: SessionLimit(params, maxSessions)}
	if budget, err := parseBudget(params[budgetParam]); err == nil {
		r.budget = budget
	}
	if every, err := parseSweep(params[sweepParam]); err == nil {
		r.sweepEvery = every
	}
	return r
}

// SessionLimit returns the value of SessionsParam, or otherwise if the administrators have set none.
func SessionLimit(params map[string]string, otherwise int) int {
	if value, set := params[SessionsParam]; set {
		_ = sessionsCheck(&otherwise)(value) // ValidateParams has accepted it
	}
	return otherwise
}

func sessionsCheck(to *int) func(string) error { return apps.NumberParam(to, 1, 1<<22) }

func parseBudget(value string) (int, error) {
	bytes, err := apps.ParseLimit(value)
	if err == nil && (bytes < apps.Budget || bytes > 4<<30) {
		err = errors.New("must be from 16MiB to 4GiB")
	}
	return int(bytes), err
}

func parseSweep(value string) (time.Duration, error) {
	every, err := time.ParseDuration(value)
	if err == nil && (every < time.Millisecond || every > time.Hour) {
		err = errors.New("must be from 1ms to 1h")
	}
	return every, err
}

// ValidateParams implements apps.Kind.ValidateParams.
func ValidateParams(raw []byte) error {
	return apps.CheckParams(App, raw, map[string]func(string) error{
		budgetParam:   func(value string) error { _, err := parseBudget(value); return err },
		sweepParam:    func(value string) error { _, err := parseSweep(value); return err },
		SessionsParam: sessionsCheck(new(int)),
	})
}

// ValidateSpec implements apps.Kind.ValidateSpec.
func ValidateSpec(s consensus.Spec, params map[string]string) error {
	return apps.NeedRules(s, App, Rules, params, budgetParam, sweepParam, SessionsParam)
}
