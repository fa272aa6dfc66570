package peers

import (
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A plot is a line chart of medians.
type plot struct {
	x, y  axis
	lines []line
}

type line struct {
	name   string
	xs, ys []float64
}

// An axis begins at 0, or at a power of ten if it is logarithmic.
type axis struct {
	name   string
	log    bool
	values []float64
}

// add adds the median of some figures to a line, if there are any.
func (p *plot) add(name string, x float64, figures []float64) {
	if len(figures) == 0 {
		return
	}
	i := slices.IndexFunc(p.lines, func(l line) bool { return l.name == name })
	if i < 0 {
		i, p.lines = len(p.lines), append(p.lines, line{name: name})
	}
	l, y := &p.lines[i], median(figures)
	l.xs, l.ys = append(l.xs, x), append(l.ys, y)
	p.x.values, p.y.values = append(p.x.values, x), append(p.y.values, y)
}

// ticks returns round values that span the axis' values.
func (a axis) ticks() []float64 {
	most := slices.Max(a.values)
	ticks, step := []float64{0}, math.Pow(10, math.Floor(math.Log10(most/2)))
	if a.log {
		ticks[0] = math.Pow10(int(math.Floor(math.Log10(slices.Min(a.values)) + 1e-9)))
	} else if most > 10*step {
		step *= 2
	}
	for last := ticks[0]; last < most || len(ticks) < 2; ticks = append(ticks, last) {
		if a.log {
			step = 9 * last
		}
		last += step
	}
	return ticks
}

// place returns the pixel of a value on an axis between two pixels.
func (a axis) place(v, from, to float64) float64 {
	ticks := a.ticks()
	low, high := ticks[0], ticks[len(ticks)-1]
	if a.log {
		v, low, high = math.Log(v), math.Log(low), math.Log(high)
	}
	return from + (to-from)*(v-low)/(high-low)
}

// svg draws the plot, in the colours of Okabe and Ito.
func (p *plot) svg() string {
	const left, right, top, bottom = 70, 540, 15, 290
	colours := []string{"#000000", "#0072b2", "#d55e00", "#009e73", "#cc79a7", "#e69f00"}
	var b strings.Builder
	draw := func(format string, args ...any) { fmt.Fprintf(&b, format+"\n", args...) }
	draw(`<svg xmlns="http://www.w3.org/2000/svg" width="720" height="340" font-family="sans-serif" font-size="13"><rect width="720" height="340" fill="#fff"/>`)
	for _, v := range p.x.ticks() {
		draw(`<path d="M%.0[1]f %[2]dV%[3]d" stroke="#ddd"/><text x="%.0[1]f" y="%[4]d" text-anchor="middle">%.0[5]f</text>`, p.x.place(v, left, right), top, bottom, bottom+18, v)
	}
	for _, v := range p.y.ticks() {
		draw(`<path d="M%[2]d %.0[1]fH%[3]d" stroke="#ddd"/><text x="%[4]d" y="%.0[1]f" dy="4" text-anchor="end">%.0[5]f</text>`, p.y.place(v, bottom, top), left, right, left-8, v)
	}
	draw(`<text x="%d" y="%d" text-anchor="middle">%s</text>`, (left+right)/2, bottom+40, p.x.name)
	draw(`<text transform="translate(18 %d) rotate(-90)" text-anchor="middle">%s</text>`, (top+bottom)/2, p.y.name)
	for i, l := range p.lines {
		colour, points := colours[i%len(colours)], ""
		for j := range l.xs {
			x, y := p.x.place(l.xs[j], left, right), p.y.place(l.ys[j], bottom, top)
			points += fmt.Sprintf("%.0f,%.0f ", x, y)
			draw(`<circle cx="%.0f" cy="%.0f" r="3" fill="%s"/>`, x, y, colour)
		}
		draw(`<polyline points="%s" fill="none" stroke="%s" stroke-width="2"/>`, strings.TrimSpace(points), colour)
		draw(`<text x="%d" y="%d" fill="%s">● %s</text>`, right+20, top+15+22*i, colour, l.name)
	}
	draw(`</svg>`)
	return b.String()
}

// publish writes the plot into the directory img beside LEDGERD_REPORT.
func (p *plot) publish(b *testing.B, name string) {
	if file := os.Getenv("LEDGERD_REPORT"); file != "" && !b.Failed() && len(p.lines) > 0 {
		require.NoError(b, os.WriteFile(filepath.Join(filepath.Dir(file), "img", name+".svg"), []byte(p.svg()), 0o644))
	}
}
