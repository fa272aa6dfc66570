package peers

import (
	"fmt"
	"io"
	"math"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// geth is the yardstick of BenchmarkPeers.
const geth = "geth --dev"

// A report collects the figures of all rounds, by row and kind.
type report struct {
	yardstick string   // the kind to which the others are compared
	kinds     []string // in the order of the columns
	rows      []*row
	settings  map[string]string // version and settings, by kind
	fsyncs    []time.Duration   // of the disk, during all runs
}

type row struct {
	name    string
	unit    string
	figures map[string][]float64 // by kind, one per round
}

// add adds the figure of one round.
func (r *report) add(kind, name, unit string, figure float64) {
	i := slices.IndexFunc(r.rows, func(o *row) bool { return o.name == name && o.unit == unit })
	if i < 0 {
		i = len(r.rows)
		r.rows = append(r.rows, &row{name, unit, map[string][]float64{}})
	}
	r.rows[i].figures[kind] = append(r.rows[i].figures[kind], figure)
}

// figures returns a kind's figures in a row, one per round.
func (r *report) figures(kind, name string) []float64 {
	if i := slices.IndexFunc(r.rows, func(o *row) bool { return o.name == name }); i >= 0 {
		return r.rows[i].figures[kind]
	}
	return nil
}

// describe records the version and the settings of a kind.
func (r *report) describe(kind, settings string) {
	if r.settings == nil {
		r.settings = map[string]string{}
	}
	r.settings[kind] = settings
}

// latencies adds the quantiles of one round.
func (r *report) latencies(kind, name string, all []time.Duration) {
	slices.Sort(all)
	for _, q := range []struct {
		name string
		of   float64
	}{{"p50", 0.5}, {"p95", 0.95}, {"p99", 0.99}} {
		r.add(kind, name+", "+q.name, "ms", milliseconds(quantile(all, q.of)))
	}
}

func milliseconds(d time.Duration) float64 { return float64(d) / float64(time.Millisecond) }

// quantile returns a quantile of sorted times, 0 if there are none.
func quantile(sorted []time.Duration, q float64) time.Duration {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[int(q*float64(len(sorted)-1))]
}

func median(figures []float64) float64 {
	sorted := slices.Sorted(slices.Values(figures))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// order makes a column of each kind that has figures.
func (r *report) order(all []kind) {
	r.kinds = nil
	for _, k := range all {
		if slices.ContainsFunc(r.rows, func(o *row) bool { return len(o.figures[k.name]) > 0 }) {
			r.kinds = append(r.kinds, k.name)
		}
	}
}

// write writes the medians as a Markdown table. In parentheses is their ratio to the yardstick's.
// The settings of each column follow the table.
func (r *report) write(w io.Writer) {
	out := tabwriter.NewWriter(w, 0, 0, 1, ' ', 0)
	fmt.Fprintf(out, "|\t| unit\t| %s\t|\n", strings.Join(r.kinds, "\t| "))
	fmt.Fprintf(out, "|---\t|---%s\t|\n", strings.Repeat("\t|---:", len(r.kinds)))
	for _, row := range r.rows {
		fmt.Fprintf(out, "| %s\t| %s", row.name, row.unit)
		for _, kind := range r.kinds {
			figures, base := row.figures[kind], row.figures[r.yardstick]
			switch {
			case len(figures) == 0:
				fmt.Fprint(out, "\t| –")
			case len(base) == 0 || median(base) == 0 || kind == r.yardstick:
				fmt.Fprintf(out, "\t| %s", number(median(figures)))
			default:
				fmt.Fprintf(out, "\t| %s (%.2f)", number(median(figures)), median(figures)/median(base))
			}
		}
		fmt.Fprintln(out, "\t|")
	}
	out.Flush()
	fmt.Fprintln(w)
	for _, kind := range r.kinds {
		if settings := r.settings[kind]; settings != "" {
			fmt.Fprintf(w, "- **%s:** %s\n", kind, settings)
		}
	}
	if len(r.fsyncs) == 0 {
		return
	}
	slices.Sort(r.fsyncs)
	fmt.Fprintf(w, "\nfsync of 4 KiB during the runs: p50 %s, p99 %s, longest %s ms\n", number(milliseconds(quantile(r.fsyncs, 0.5))),
		number(milliseconds(quantile(r.fsyncs, 0.99))), number(milliseconds(quantile(r.fsyncs, 1))))
}

// number writes three digits, and all digits before the point.
func number(f float64) string {
	if f == 0 {
		return "0"
	}
	digits := max(0, 2-int(math.Floor(math.Log10(math.Abs(f)))))
	return fmt.Sprintf("%.*f", digits, f)
}
