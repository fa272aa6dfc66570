package functions

import (
	"cmp"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// An interval has PostgreSQL's three parts, because months and days have no fixed length. The
// limits of check are so low that no calculation overflows.
type interval struct{ months, days, micros int64 }

const microsPerDay = 86_400e6

func (i interval) check() interval {
	if max(i.months, -i.months) > 1e6 || max(i.days, -i.days) > 1e7 || max(i.micros, -i.micros) > 1e18 {
		panic(refuse("such long intervals"))
	}
	return i
}

var intervalUnits = func() map[string]interval {
	units := make(map[string]interval)
	for names, unit := range map[string]interval{
		"microsecond microseconds us": {micros: 1}, "millisecond milliseconds ms": {micros: 1e3}, "second seconds sec secs s": {micros: 1e6},
		"minute minutes min mins m": {micros: 60e6}, "hour hours h": {micros: 3600e6}, "day days d": {days: 1}, "week weeks w": {days: 7},
		"month months mon mons": {months: 1}, "year years y": {months: 12},
	} {
		for name := range strings.FieldsSeq(names) {
			units[name] = unit
		}
	}
	return units
}()

// intervalPart is a time of day at the end, or a number and its unit.
var intervalPart = regexp.MustCompile(`^(?:([+-]?)(\d{1,9}):([0-5]\d)(?::([0-5]\d(?:\.\d{1,6})?))?$|([+-]?\d{1,12}(?:\.\d{1,6})?)(?: *([a-z]+)(?: +|$)|$))`)

// parseInterval reads a text such as "1 day 2.5 hours", "90m" or "1 mon -02:00:00".
func parseInterval(text string) (sum interval) {
	unknown := func() failure { return refuse("intervals such as \"%.100s\"", text) }
	seen := make(map[interval]bool)
	add := func(number string, unit interval) {
		kind := unit
		if kind.micros != 0 {
			kind.micros = max(kind.micros, 1e6) // PostgreSQL refuses some mixtures of seconds and their parts
		}
		before, after, _ := strings.Cut(number, ".")
		n, _ := strconv.ParseInt(before, 10, 64)
		millionths, _ := strconv.ParseInt((after + "000000")[:6], 10, 64)
		if unit == (interval{}) || seen[kind] || math.Abs(float64(n)*float64(unit.micros)) > 1e18 || millionths != 0 && unit.days != 1 && unit.micros < 1e6 {
			panic(unknown())
		}
		if seen[kind] = true; number[0] == '-' {
			millionths = -millionths
		}
		sum = sum.plus(unit.times(n)).plus(interval{micros: millionths * (unit.days*86_400 + unit.micros/1e6)})
	}
	for rest := strings.ToLower(strings.Trim(text, spaces)); rest != "" || len(seen) == 0; {
		switch part := intervalPart.FindStringSubmatch(rest); {
		case part == nil, part[5] != "" && part[6] == "" && len(seen) > 0:
			panic(unknown())
		case part[5] != "":
			add(part[5], intervalUnits[cmp.Or(part[6], "s")])
			rest = rest[len(part[0]):]
		default:
			for i, unit := range []string{"h", "m", "s"} {
				add(part[1]+cmp.Or(part[2+i], "0"), intervalUnits[unit])
			}
			rest = ""
		}
	}
	return sum
}

// String returns the interval in the style "postgres".
func (i interval) String() string {
	var parts []string
	sign := "" // of a positive part; "+" after a negative one
	for k, n := range []int64{i.check().months / 12, i.months % 12, i.days} {
		unit := []string{"year", "mon", "day"}[k]
		if n != 1 {
			unit += "s"
		}
		if n < 0 {
			parts, sign = append(parts, fmt.Sprint(n, " ", unit)), "+"
		} else if n > 0 {
			parts, sign = append(parts, fmt.Sprint(sign, n, " ", unit)), ""
		}
	}
	if n := i.micros; n != 0 || parts == nil {
		if n < 0 {
			n, sign = -n, "-"
		}
		fraction := strings.TrimRight(fmt.Sprintf(".%06d", n%1e6), ".0")
		parts = append(parts, fmt.Sprintf("%s%02d:%02d:%02d%s", sign, n/3600e6, n/60e6%60, n/1e6%60, fraction))
	}
	return strings.Join(parts, " ")
}

func (i interval) plus(j interval) interval {
	return interval{i.months + j.months, i.days + j.days, i.micros + j.micros}.check()
}

func (i interval) times(n int64) interval { return interval{n * i.months, n * i.days, n * i.micros} }

// signed applies + or -.
func (i interval) signed(op string) interval {
	if op == "-" {
		return i.times(-1)
	}
	return i
}

// compare counts 30 days for a month.
func (i interval) compare(j interval) int {
	return cmp.Compare((30*i.months+i.days)*microsPerDay+i.micros, (30*j.months+j.days)*microsPerDay+j.micros)
}

// scaled applies * or /. Fractions spill into the next part, as in PostgreSQL's interval_mul. The
// conversions keep the compiler from fusing operations.
func (i interval) scaled(op string, by float64) interval {
	checkDivisor(op == "/" && by == 0)
	scale := func(n int64) float64 {
		if op == "/" {
			return float64(n) / by
		}
		return float64(float64(n) * by)
	}
	if max(math.Abs(scale(i.months)), math.Abs(scale(i.days)), math.Abs(scale(i.micros))/1e9) > 1e9 {
		panic(refuse("such long intervals"))
	}
	round := func(f float64) float64 { return math.RoundToEven(f*1e6) / 1e6 }
	months, monthPart := math.Modf(scale(i.months))
	days, dayPart := math.Modf(scale(i.days))
	spilled := round(monthPart * 30)
	seconds := round((dayPart + spilled - math.Trunc(spilled)) * 86_400)
	more := math.Trunc(seconds / 86_400)
	micros := math.RoundToEven(scale(i.micros) + float64((seconds-more*86_400)*1e6))
	return interval{int64(months), int64(days + more + math.Trunc(spilled)), int64(micros)}
}

// addTo adds the months first. A day beyond the new month becomes the month's last day.
func (i interval) addTo(t time.Time) time.Time {
	moved := t.AddDate(0, int(i.check().months), 0)
	if moved.Day() != t.Day() {
		moved = moved.AddDate(0, 0, -moved.Day())
	}
	moved = checkYear(checkYear(moved).AddDate(0, 0, int(i.days)))
	return time.UnixMicro(moved.UnixMicro() + i.micros).UTC()
}

func between(from, to time.Time) interval {
	micros := to.UnixMicro() - from.UnixMicro()
	return interval{days: micros / microsPerDay, micros: micros % microsPerDay}
}
