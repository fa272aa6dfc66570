package functions

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/ncruces/go-sqlite3"
)

var timeFunctions = []scalar{
	{"to_timestamptz", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		t, err := ParseTime(arg[0].Text())
		ctx.ResultText(FormatTime(t))
		return err
	}},
	{"to_local_timestamp", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		t, err := parseZoned(arg[0].Text())
		_, offset := t.Zone()
		ctx.ResultText(FormatTime(t.Add(time.Duration(offset) * time.Second)))
		return err
	}},
	{"interval_mul", 2, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		i, err := parseInterval(arg[0].Text())
		i = i.times(arg[1].Float())
		ctx.ResultText(fmt.Sprintf("%d mons %d days %f seconds", i.months, i.days, i.rest.Seconds()))
		return err
	}},
	{"to_date", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		t, err := parseZoned(arg[0].Text())
		ctx.ResultText(t.Format(time.DateOnly))
		return err
	}},
	{"to_timestamp", 1, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		ctx.ResultText(FormatTime(time.UnixMicro(int64(arg[0].Float() * 1e6))))
		return nil
	}},
	{"time_add", 3, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		t, err := ParseTime(arg[0].Text())
		if err != nil {
			return err
		}
		i, err := parseInterval(arg[2].Text())
		ctx.ResultText(FormatTime(i.addTo(t, arg[1].Int())))
		return err
	}},
	{"date_trunc", 2, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		t, err := ParseTime(arg[1].Text())
		if err == nil {
			t, err = truncate(arg[0].Text(), t)
		}
		ctx.ResultText(FormatTime(t))
		return err
	}},
	{"date_part", 2, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		t, err := ParseTime(arg[1].Text())
		if err != nil {
			return err
		}
		v, err := part(arg[0].Text(), t)
		ctx.ResultFloat(v)
		return err
	}},
	{"to_char", 2, func(ctx sqlite3.Context, arg []sqlite3.Value) error {
		t, err := ParseTime(arg[0].Text())
		ctx.ResultText(formatChar(t, arg[1].Text()))
		return err
	}},
}

var errNotTime = errors.New("invalid input syntax for type timestamp with time zone")

// timeLayouts are the formats that ParseTime accepts, without the fraction of a second, which
// package time reads anyway.
var timeLayouts = []string{
	"2006-01-02 15:04:05Z07", "2006-01-02 15:04:05Z07:00", "2006-01-02 15:04:05Z0700", "2006-01-02 15:04:05", "2006-01-02 15:04", "2006-01-02",
	"2006-01-02 15:04Z07", "2006-01-02 15:04Z07:00", "2006-01-02 Z07", "2006-01-02 Z07:00", "2006-1-2", "20060102",
}

// ParseTime reads a time as PostgreSQL does. A time without a zone is in UTC.
func ParseTime(text string) (time.Time, error) {
	t, err := parseZoned(text)
	return t.UTC(), err
}

// parseZoned is ParseTime, but keeps the zone.
func parseZoned(text string) (time.Time, error) {
	if rest, ok := strings.CutSuffix(text, "+00"); ok && len(rest) > 10 && rest[10] == ' ' { // of FormatTime
		if t, err := time.Parse(time.RFC3339, rest[:10]+"T"+rest[11:]+"Z"); err == nil {
			return t, nil
		}
	}
	text = strings.TrimSpace(text)
	if len(text) > 10 && text[10] == 'T' {
		text = text[:10] + " " + text[11:]
	}
	text = strings.TrimSuffix(text, " UTC")
	if at := strings.LastIndexByte(text, ' '); at > 10 && at+1 < len(text) && strings.ContainsRune("+-Z", rune(text[at+1])) {
		text = text[:at] + text[at+1:]
	}
	for _, layout := range timeLayouts {
		if t, err := time.Parse(layout, text); err == nil {
			return t, nil
		}
	}
	return time.Time{}, fmt.Errorf("%w: %q", errNotTime, text)
}

// FormatTime writes a time as PostgreSQL does in the zone UTC.
func FormatTime(t time.Time) string { return string(AppendTime(nil, t)) }

// AppendTime appends what FormatTime returns.
func AppendTime(out []byte, t time.Time) []byte {
	start := len(out)
	out = t.UTC().Truncate(time.Microsecond).AppendFormat(out, time.RFC3339Nano) // package time's fastest layout
	out[start+bytes.IndexByte(out[start:], 'T')] = ' '
	return append(out[:len(out)-len("Z")], "+00"...)
}

// An interval has PostgreSQL's three parts, because months and days have no fixed length.
type interval struct {
	months, days int
	rest         time.Duration
}

var intervalUnits = map[string]interval{
	"microsecond": {rest: time.Microsecond}, "millisecond": {rest: time.Millisecond},
	"second": {rest: time.Second}, "sec": {rest: time.Second}, "s": {rest: time.Second},
	"minute": {rest: time.Minute}, "min": {rest: time.Minute}, "m": {rest: time.Minute},
	"hour": {rest: time.Hour}, "h": {rest: time.Hour},
	"day": {days: 1}, "d": {days: 1}, "week": {days: 7}, "w": {days: 7},
	"month": {months: 1}, "mon": {months: 1}, "year": {months: 12}, "y": {months: 12},
}

// parseInterval reads a text such as "1 day 2 hours" or "90m".
func parseInterval(text string) (sum interval, err error) {
	bad := fmt.Errorf("invalid input syntax for type interval: %q", text)
	rest := strings.ToLower(strings.TrimSpace(text))
	for rest != "" {
		digits := len(rest) - len(strings.TrimLeft(rest, "+-0123456789."))
		n, err := strconv.ParseFloat(rest[:digits], 64)
		if err != nil || math.Abs(n) > 9e9 {
			return sum, bad
		}
		rest = strings.TrimLeft(rest[digits:], " ")
		letters := len(rest) - len(strings.TrimLeft(rest, "abcdefghijklmnopqrstuvwxyz"))
		name := rest[:letters]
		unit, ok := intervalUnits[name]
		if !ok {
			unit, ok = intervalUnits[strings.TrimSuffix(name, "s")]
		}
		if !ok {
			return sum, bad
		}
		rest = strings.TrimLeft(rest[letters:], " ")
		part := unit.times(n)
		sum = interval{sum.months + part.months, sum.days + part.days, sum.rest + part.rest}
	}
	return sum, nil
}

// times multiplies an interval. Fractions spill into the next part, with 30 days in a month.
func (i interval) times(n float64) interval {
	months, spill := math.Modf(n * float64(i.months))
	days, spill := math.Modf(n*float64(i.days) + 30*spill)
	rest := time.Duration(n*float64(i.rest) + spill*float64(24*time.Hour))
	return interval{int(months), int(days), rest.Round(time.Microsecond)}
}

// addTo adds the interval n times. A day that the new month lacks becomes its last day.
func (i interval) addTo(t time.Time, n int) time.Time {
	moved := t.AddDate(0, n*i.months, 0)
	if moved.Day() != t.Day() {
		moved = moved.AddDate(0, 0, -moved.Day())
	}
	return moved.AddDate(0, 0, n*i.days).Add(time.Duration(n) * i.rest)
}

// TimeSeries returns the times of generate_series(from, to, step), but at most limit.
func TimeSeries(from, to, step string, limit int) (all []string, err error) {
	t, errFrom := ParseTime(from)
	end, errTo := ParseTime(to)
	i, errStep := parseInterval(step)
	if err := cmp.Or(errFrom, errTo, errStep); err != nil {
		return nil, err
	}
	direction := i.addTo(t, 1).Compare(t)
	if direction == 0 {
		return nil, errors.New("step size cannot equal zero")
	}
	for ; t.Compare(end) != direction && len(all) < limit; t = i.addTo(t, 1) {
		all = append(all, FormatTime(t))
	}
	return all, nil
}

// truncate implements date_trunc.
func truncate(field string, t time.Time) (time.Time, error) {
	year, month, day := t.Date()
	date := func(y int, m time.Month, d int) time.Time { return time.Date(y, m, d, 0, 0, 0, 0, time.UTC) }
	switch strings.ToLower(field) {
	case "microseconds":
		return t.Truncate(time.Microsecond), nil
	case "milliseconds":
		return t.Truncate(time.Millisecond), nil
	case "second":
		return t.Truncate(time.Second), nil
	case "minute":
		return t.Truncate(time.Minute), nil
	case "hour":
		return t.Truncate(time.Hour), nil
	case "day":
		return date(year, month, day), nil
	case "week":
		return date(year, month, day-(int(t.Weekday())+6)%7), nil
	case "month":
		return date(year, month, 1), nil
	case "quarter":
		return date(year, (month-1)/3*3+1, 1), nil
	case "year":
		return date(year, 1, 1), nil
	}
	return t, fmt.Errorf("unit %q not recognized for type timestamp with time zone", field)
}

// part implements date_part and extract.
func part(field string, t time.Time) (float64, error) {
	seconds := float64(t.Second()) + float64(t.Nanosecond())/1e9
	switch strings.ToLower(field) {
	case "epoch":
		return float64(t.UnixMicro()) / 1e6, nil
	case "milliseconds":
		return seconds * 1e3, nil
	case "second":
		return seconds, nil
	case "minute":
		return float64(t.Minute()), nil
	case "hour":
		return float64(t.Hour()), nil
	case "day":
		return float64(t.Day()), nil
	case "dow":
		return float64(t.Weekday()), nil
	case "isodow":
		return float64((int(t.Weekday())+6)%7 + 1), nil
	case "doy":
		return float64(t.YearDay()), nil
	case "week":
		_, week := t.ISOWeek()
		return float64(week), nil
	case "month":
		return float64(t.Month()), nil
	case "quarter":
		return float64((t.Month()-1)/3 + 1), nil
	case "year":
		return float64(t.Year()), nil
	}
	return 0, fmt.Errorf("unit %q not recognized for type timestamp with time zone", field)
}

// charFields are the patterns of to_char for times, longest first, and the layouts of package time.
var charFields = []struct{ pattern, layout string }{
	{"Month", "January"}, {"HH24", "15"}, {"HH12", "03"}, {"YYYY", "2006"}, {"Day", "Monday"}, {"Mon", "Jan"},
	{"AM", "PM"}, {"PM", "PM"}, {"DD", "02"}, {"Dy", "Mon"}, {"HH", "03"}, {"MI", "04"}, {"MM", "01"}, {"MS", "000"}, {"SS", "05"}, {"TZ", "MST"}, {"YY", "06"},
}

// formatChar implements to_char for a time.
func formatChar(t time.Time, pattern string) string {
	var out strings.Builder
next:
	for pattern != "" {
		for _, f := range charFields {
			if rest, ok := strings.CutPrefix(pattern, f.pattern); ok {
				if f.pattern == "MS" {
					fmt.Fprintf(&out, "%03d", t.Nanosecond()/1e6)
				} else {
					out.WriteString(t.Format(f.layout))
				}
				pattern = rest
				continue next
			}
		}
		out.WriteByte(pattern[0])
		pattern = pattern[1:]
	}
	return out.String()
}
