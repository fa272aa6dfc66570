package functions

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode"
)

// timeSyntax has the forms of ISO 8601.
var timeSyntax = regexp.MustCompile(`^(\d{4})-(\d\d?)-(\d\d?)(?:[ T]([01]?\d|2[0-3]):([0-5]\d)(?::([0-5]\d)(\.\d{1,9})?)? ?| |$)` +
	`(?:Z|UTC|([+-])(0\d|1[0-5])(?:([0-5]\d)|:([0-5]\d)(?::([0-5]\d))?)?)?( BC)?$`)

// ParseTime reads a value of the type timestamptz.
func ParseTime(text string) (time.Time, error) { return time.Parse("2006-01-02 15:04:05Z07", text) }

// parseTime reads a time. Unless zoned is true, it ignores the zone.
func parseTime(text string, zoned bool) time.Time {
	if rest, ok := strings.CutSuffix(text, "+00"); ok && len(rest) == len(time.DateTime) && rest[10] == ' ' { // the time of a block
		if t, err := time.Parse(time.RFC3339, rest[:10]+"T"+rest[11:]+"Z"); err == nil {
			return t
		}
	}
	parts := timeSyntax.FindStringSubmatch(strings.Trim(text, spaces))
	if parts == nil {
		panic(refuse("times in formats other than ISO 8601, such as \"%.100s\",", text))
	}
	part := func(i int) int { n, _ := strconv.Atoi(parts[i]); return n } // 0 if it is missing
	year := part(1)
	if parts[13] != "" { // postgres_fdw writes the first hours of the year 1 so, in a western zone
		year = 1 - year
	}
	t := time.Date(year, time.Month(part(2)), part(3), part(4), part(5), part(6), 0, time.UTC)
	if part(1) == 0 || int(t.Month()) != part(2) || t.Day() != part(3) {
		panic(errorf("22008", "date/time field value out of range: \"%s\"", text))
	}
	fraction, _ := strconv.ParseFloat("0"+parts[7], 64)
	rounded := t.Add(time.Duration(math.RoundToEven(fraction*1e6)) * time.Microsecond)
	if rounded.Day() != t.Day() {
		panic(refuse("times that round to the next day"))
	}
	if offset := time.Duration((part(9)*60+part(10)+part(11))*60+part(12)) * time.Second; zoned && parts[8] == "-" {
		return rounded.Add(offset)
	} else if zoned {
		return rounded.Add(-offset)
	}
	return rounded
}

func checkYear(t time.Time) time.Time {
	if t.Year() < 1 || t.Year() > 9999 {
		panic(refuse("years before 1 and after 9999"))
	}
	return t
}

// formatTime returns a value of the type date, timestamp or timestamptz.
func formatTime(as *Type, t time.Time) string {
	switch text := FormatTime(checkYear(t.UTC())); as {
	case date:
		return text[:len(time.DateOnly)]
	case timestamp:
		return strings.TrimSuffix(text, "+00")
	default:
		return text
	}
}

// FormatTime returns a value of the type timestamptz.
func FormatTime(t time.Time) string { return string(AppendTime(nil, t)) }

// AppendTime appends what FormatTime returns.
func AppendTime(out []byte, t time.Time) []byte {
	start := len(out)
	out = t.UTC().Truncate(time.Microsecond).AppendFormat(out, time.RFC3339Nano) // package time's fastest layout
	out[start+bytes.IndexByte(out[start:], 'T')] = ' '
	return append(out[:len(out)-len("Z")], "+00"...)
}

// isInfinite reports whether a text is an infinite time. Only comparisons and casts accept such
// times.
func isInfinite(text string) bool { return text == "infinity" || text == "-infinity" }

func sameTime(c *call) any {
	if isInfinite(c.text(0)) {
		return c.text(0)
	}
	return c.time(0)
}

func atUTC(c *call) any {
	if !slices.Contains([]string{"UTC", "GMT", "ETC/UTC"}, strings.ToUpper(c.text(0))) {
		panic(refuse("time zones other than UTC"))
	}
	return c.time(1)
}

func fromEpoch(c *call) any {
	const year2000 = 946_684_800 // PostgreSQL rounds the time since then
	seconds := max(-1e12, min(c.float(0)-year2000, 1e12))
	return time.UnixMicro(int64(math.RoundToEven(seconds*1e6)) + year2000*1e6)
}

// truncate implements date_trunc.
func truncate(field string, t time.Time) time.Time {
	year, month, day := t.Date()
	switch field = strings.ToLower(field); field {
	case "second", "minute", "hour":
		return t.Truncate(time.Duration(intervalUnits[field].micros) * time.Microsecond)
	case "day":
	case "week":
		day -= Fields["isodow"](t) - 1
	case "month":
		day = 1
	case "quarter":
		month, day = (month-1)/3*3+1, 1
	case "year":
		month, day = 1, 1
	default:
		panic(refuse("units such as \"%.100s\"", field))
	}
	return time.Date(year, month, day, 0, 0, 0, 0, time.UTC)
}

// bin implements date_bin.
func bin(c *call) any {
	stride, t := c.interval(0), c.time(1).UnixMicro()
	step := stride.days*microsPerDay + stride.micros
	if stride.months != 0 || step <= 0 {
		panic(refuse("strides that have months or are not positive"))
	}
	return time.UnixMicro(t - ((t-c.time(2).UnixMicro())%step+step)%step)
}

// field returns a field of the second argument. Seconds have a fraction, in microseconds.
func field(c *call) (n, micros int64, isSeconds bool) {
	name := strings.ToLower(c.text(0))
	isSeconds = name == "second" || name == "epoch"
	if c.Args[1] == intervals {
		i := c.interval(1)
		n, known := map[string]int64{
			"year": i.months / 12, "month": i.months % 12, "day": i.days,
			"hour": i.micros / 3600e6, "minute": i.micros / 60e6 % 60, "second": i.micros / 1e6 % 60,
			"epoch": i.months/12*31_557_600 + (i.months%12*30+i.days)*86_400 + i.micros/1e6,
		}[name]
		if known {
			return n, i.micros % 1e6, isSeconds
		}
	} else if ofDay := intervalUnits[name].micros != 0; Fields[name] != nil && (c.Args[1] != date || !ofDay) {
		t := c.time(1)
		return int64(Fields[name](t)), int64(t.Nanosecond() / 1000), isSeconds && c.Args[1] != date
	}
	panic(refuse("units such as \"%.100s\" for the type %s", name, c.Args[1].Title))
}

func extract(c *call) any {
	n, micros, isSeconds := field(c)
	if isSeconds {
		return calculate("+", whole(n), decimal{whole(micros).coefficient, 6})
	}
	return whole(n)
}

// datePart rounds at the same steps as PostgreSQL.
func datePart(c *call) any {
	switch n, micros, isSeconds := field(c); {
	case !isSeconds:
		return float64(n)
	case strings.EqualFold(c.text(0), "second"):
		return float64(n) + float64(micros)/1e6
	case c.Args[1] != intervals:
		return float64(n*1e6+micros) / 1e6
	}
	i := c.interval(1)
	return float64(i.micros)/1e6 + float64(i.months/12*31_557_600) + float64(i.months%12*30*86_400) + float64(i.days*86_400)
}

// toChar knows Patterns, texts in double quotes, and characters that are not letters.
func toChar(c *call) any {
	t, rest := c.time(0), c.text(1)
	if rest == "" {
		return nil
	}
	c.reserve(4 * int64(len(rest)))
	unknown := refuse("patterns of to_char such as \"%.100s\"", rest)
	if !isASCII(rest) || strings.Contains(rest, `\`) || strings.Contains(strings.ToUpper(rest), "SSS") {
		panic(unknown)
	}
	var out strings.Builder
	for rest != "" {
		pattern, bare := strings.CutPrefix(rest, "FM")
		text, after := rest[:1], rest[1:]
		if i := slices.IndexFunc(Patterns, func(p [2]string) bool { return strings.HasPrefix(pattern, p[0]) }); i >= 0 {
			text, after = formatPattern(t, Patterns[i][0], Patterns[i][1], bare), pattern[len(Patterns[i][0]):]
		} else if text == `"` {
			text, after, _ = strings.Cut(after, `"`)
		} else if unicode.IsLetter(rune(rest[0])) {
			panic(unknown)
		}
		out.WriteString(text)
		rest = after
	}
	return out.String()
}

func formatPattern(t time.Time, pattern, layout string, bare bool) string {
	text := t.Format(layout)
	switch {
	case layout[0] == '.':
		return text[1:]
	case Fields[layout] != nil:
		text = fmt.Sprintf("%0*d", len(pattern), Fields[layout](t))
	case pattern == strings.ToUpper(pattern):
		text = strings.ToUpper(text)
	}
	if bare {
		return cmp.Or(strings.TrimLeft(text, "0"), "0")
	} else if layout == "January" || layout == "Monday" {
		return fmt.Sprintf("%-9s", text)
	}
	return text
}
