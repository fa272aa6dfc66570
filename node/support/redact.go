package support

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"ledgerd/apps"
	"ledgerd/consensus"
	"ledgerd/node/config"
)

// withheld stands for a text that may have a secret or a user's data.
const withheld = "[withheld]"

// scrubbed has the places where a text of the log's layer repeats what others have said, and their replacements.
var scrubbed = []struct {
	pattern *regexp.Regexp
	by      string
}{
	{regexp.MustCompile(`(?s)(stopped at lsn \d+|does not run|dry run of rules \d+ of \S+): .*`), "$1: " + withheld},
	{regexp.MustCompile(`(?s)"(?:[^"\\]|\\.)*(?:"|$)`), withheld},
	{regexp.MustCompile(`(\w://)(?:\S*@)?([^\s/?#]*)\S*`), "$1$2"},
	{regexp.MustCompile(`(:\d+)/\S+`), "$1"},
	{regexp.MustCompile(`\b(user|database)=\S+`), "$1=" + withheld},
}

// scrub removes an application's reason for a failure, each quotation, the login at a database, and all of a URL but its scheme and host.
func scrub(text string) string {
	for _, s := range scrubbed {
		text = s.pattern.ReplaceAllString(text, s.by)
	}
	return text
}

var (
	// blindParts are the values of the attribute "part" whose code never looks into a record.
	blindParts = []string{"log", "peer", "snapshot", "backup", "scrub"}
	// harmlessKeys are attributes whose texts come from the program or from the settings.
	harmlessKeys = []string{"part", "app", "apps", "engine", "version", "port", "listen", "setting", "settings", "changed", "store"}
	// causes are the errors that a withheld error is searched for.
	causes = []error{
		context.Canceled, context.DeadlineExceeded, io.EOF, io.ErrUnexpectedEOF,
		consensus.ErrCorrupt, consensus.ErrFailed, consensus.ErrNoSpace, consensus.ErrVersion, consensus.ErrInvalid, consensus.ErrTrimmed,
		consensus.ErrDiverged, consensus.ErrCutOff, consensus.ErrEngineFailed, consensus.ErrNotMember, consensus.ErrWrongNetwork,
		apps.ErrStopped, apps.ErrBusy, apps.ErrNoQuorum, apps.ErrQuota, apps.ErrBudget,
	}
)

// redactAttrs returns the attributes of one message without secrets and data.
func redactAttrs(attrs []slog.Attr) (safe []slog.Attr) {
	blind := false
	for _, a := range attrs {
		if a.Key == "part" {
			blind = slices.Contains(blindParts, a.Value.String())
		} else if a.Key == "module" || a.Key == "app" { // CometBFT prints whole blocks
			blind = false
			break
		}
	}
	for _, a := range attrs {
		safe = append(safe, slog.Attr{Key: a.Key, Value: redactValue(a.Key, a.Value.Resolve(), blind)})
	}
	return safe
}

func redactValue(key string, v slog.Value, blind bool) slog.Value {
	err, isError := v.Any().(error)
	switch r := reflect.ValueOf(v.Any()); {
	case isError && !blind:
		return slog.StringValue(causeOf(err))
	case v.Kind() == slog.KindDuration:
		return slog.StringValue(v.String())
	case !isError && (v.Kind() == slog.KindTime || !r.IsValid() || r.CanInt() || r.CanUint() || r.CanFloat() || r.Kind() == reflect.Bool):
		return v
	case key == "stack":
		return slog.StringValue(strings.Join(sourceLine.FindAllString(v.String(), -1), " "))
	case blind || slices.Contains(harmlessKeys, key):
		return slog.StringValue(scrub(v.String()))
	}
	return slog.StringValue(withheld)
}

// sourceLine matches the places in a goroutine's stack, but not the arguments.
var sourceLine = regexp.MustCompile(`[\w.@-]+/\w+\.go:\d+`)

var (
	plainFile = regexp.MustCompile(`^[\w-]{1,20}\.[a-z]{1,5}$`) // and not a key that was pasted in place of its file's name
	plainKey  = regexp.MustCompile(`^[\w.\[\]]{1,48}$`)
)

// causeOf describes an error whose text is withheld, as far as its kind is known.
func causeOf(err error) string {
	words := []string{withheld}
	for _, cause := range causes {
		if errors.Is(err, cause) {
			words = append(words, cause.Error())
		}
	}
	if failed, ok := errors.AsType[*fs.PathError](err); ok && plainFile.MatchString(filepath.Base(failed.Path)) {
		words = append(words, failed.Op+" "+filepath.Base(failed.Path))
	}
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		words = append(words, errno.Error())
	}
	if invalid, ok := errors.AsType[*config.Error](err); ok {
		words = append(words, (&config.Error{Key: plainKey.FindString(invalid.Key), Line: invalid.Line, Reason: "invalid setting"}).Error())
	}
	var sql interface{ SQLState() string }
	if errors.As(err, &sql) {
		words = append(words, "SQLSTATE "+sql.SQLState())
	}
	return strings.Join(words, ": ")
}

// mapTexts replaces each text in a decoded JSON or TOML value. f also gets the key under which the text stands.
func mapTexts(key string, value any, f func(key, text string) string) any {
	switch v := value.(type) {
	case string:
		return f(key, v)
	case []any:
		for i := range v {
			v[i] = mapTexts(key, v[i], f)
		}
	case map[string]any:
		for key := range v {
			v[key] = mapTexts(key, v[key], f)
		}
	}
	return value
}

var (
	secretSetting = regexp.MustCompile(`(password|secret|token|_key)$`)
	// plainValue matches a word, an amount, an address, and a URL without a login.
	plainValue = regexp.MustCompile(`^([\w.*{}-]{0,24}|[\w.\[\]:-]*:\d{1,5}|https?://[\w.\[\]:-]+([/?][^\s@]*)?)$`)
	// An assignment is an element of a list such as postgres.settings. A name with a dot belongs to an extension or to a user.
	assignment = regexp.MustCompile(`(?s)^([a-z][\w.-]{0,40}) ?= ?'?(.*?)'?$`)
)

// redactSetting returns the value of a setting if it has a known form or names a file. A mistyped value may be a secret.
func redactSetting(key, value string) string {
	_, absent := os.Stat(value)
	switch parts := assignment.FindStringSubmatch(value); {
	case secretSetting.MatchString(key):
	case absent == nil || plainValue.MatchString(value):
		return scrub(value)
	case parts != nil && strings.Contains(parts[1], "."):
		return parts[1] + "=" + withheld
	case parts != nil:
		return parts[1] + "=" + redactSetting(parts[1], parts[2])
	}
	return withheld
}

var (
	label = regexp.MustCompile(`(\w+)="(?:[^"\\]|\\.)*"`)
	// harmlessLabels have values that come from the program, or that name a node.
	harmlessLabels = strings.Fields(`le quantile version node member observer peer witness app for port protocol transport method code
		outcome result reason kind state source direction vote param setting type grpc_type grpc_service grpc_method grpc_code`)
)

// redactMetrics numbers the values of all other labels in Prometheus's text format, so topic="orders" becomes topic="1".
func redactMetrics(text []byte) []byte {
	numbers := map[string]int{}
	return label.ReplaceAllFunc(text, func(pair []byte) []byte {
		name, _, _ := strings.Cut(string(pair), "=")
		if slices.Contains(harmlessLabels, name) {
			return pair
		} else if numbers[string(pair)] == 0 {
			numbers[name]++
			numbers[string(pair)] = numbers[name]
		}
		return fmt.Appendf(nil, `%s="%d"`, name, numbers[string(pair)])
	})
}
