package apps

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"ledgerd/consensus"
)

// CheckParams returns an error unless the bytes of an application in a Spec hold only the
// parameters of all applications (skip, writers, rate and quota) and its own. own has a check for
// each of these, and may replace the check of rate or quota.
func CheckParams(app string, raw []byte, own map[string]func(value string) error) error {
	params, err := consensus.DecodeParams(raw)
	if err != nil {
		return fmt.Errorf("%w: parameters of %s: %w", consensus.ErrInvalid, app, err)
	}
	for _, name := range slices.Sorted(maps.Keys(params)) {
		check, known := own[name]
		switch {
		case name == SkipParam:
			if _, err := ParseSkip(params[name]); err != nil {
				return err
			}
		case known:
			err = check(params[name])
		case name == WritersParam: // CheckWriters needs the spec
		case name == RateParam, name == QuotaParam:
			_, err = ParseLimit(params[name])
		default:
			return fmt.Errorf("%w: application %s has no parameter %q", consensus.ErrInvalid, app, name)
		}
		if err != nil {
			return fmt.Errorf("%w: %s.%s: %w", consensus.ErrInvalid, app, name, err)
		}
	}
	return nil
}

// ReadParams calls the check of each parameter that has a value, so that it stores the value. The values come
// from Env.Params, and have passed CheckParams with the same checks.
func ReadParams(values map[string]string, own map[string]func(value string) error) {
	for name, value := range values {
		if store, known := own[name]; known {
			_ = store(value) // the spec is valid
		}
	}
}

// NumberParam returns a check for CheckParams that stores a whole number from least to most.
func NumberParam(to *int, least, most int) func(value string) error {
	return func(value string) error {
		n, err := strconv.Atoi(value)
		if err != nil || n < least || n > most {
			return fmt.Errorf("want a number from %d to %d, have %q", least, most, value)
		}
		*to = n
		return nil
	}
}

// DurationParam returns a check for CheckParams that stores a duration from least on.
func DurationParam(to *time.Duration, least time.Duration) func(value string) error {
	return func(value string) error {
		d, err := time.ParseDuration(value)
		if err != nil || d < least {
			return fmt.Errorf("want a duration of at least %v, such as 24h; have %q", least, value)
		}
		*to = d
		return nil
	}
}

// NeedRules is for Kind.ValidateSpec. It returns a consensus.ErrInvalid if params has one of some names, although
// the Spec runs the application under rules before a version, which would ignore that parameter.
func NeedRules(s consensus.Spec, app string, version uint32, params map[string]string, names ...string) error {
	for _, name := range names {
		if value, set := params[name]; set && s.Rules[app] != 0 && s.Rules[app] < version {
			return fmt.Errorf("%w: %s.%s=%s needs newer rules; add --upgrade", consensus.ErrInvalid, app, name, value)
		}
	}
	return nil
}

// Parameters that every application has, unless it is Unbatched. Their values are ByteSizes.
const (
	// QuotaParam bounds the state of a Sized application. Apply enforces it with Meter.Resize.
	QuotaParam = "quota"
	// RateParam bounds the bytes of commands that each node proposes in a second.
	RateParam = "rate"
)

// NoQuota is the quota of an application that is not Sized.
const NoQuota = math.MaxInt64

// RemoteQuotaParam is a ByteSize too. In an application that has it, it bounds the closed files that a node may evict.
const RemoteQuotaParam = "remote_quota"

// ParseLimit returns the bytes in a value of QuotaParam or RateParam.
func ParseLimit(value string) (int64, error) {
	size, err := consensus.ParseByteSize(value)
	if err == nil && size < 1<<10 {
		err = errors.New("must be at least 1KiB")
	}
	return int64(size), err
}

// SkipParam is a parameter that every application has, unless it is Unbatched: the LSN of a record that
// the application passes over on all replicas, because it cannot apply it. Administrators sign it
// with the spec of the next segment, so a replica knows it before it applies the record.
const SkipParam = "skip"

// ForceSuffix follows the LSN in a value of SkipParam, if the members are to skip the record although
// they have applied later ones. The replay may then refuse commands that were acknowledged.
const ForceSuffix = ",force"

// ParseSkip reads a value of SkipParam.
func ParseSkip(value string) (consensus.LSN, error) {
	lsn, err := strconv.ParseUint(strings.TrimSuffix(value, ForceSuffix), 10, 64)
	if err != nil || lsn == 0 {
		return 0, fmt.Errorf("%w: %s: %q is not an lsn", consensus.ErrInvalid, SkipParam, value)
	}
	return consensus.LSN(lsn), nil
}
