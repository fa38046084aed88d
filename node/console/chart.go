package console

import (
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

const (
	// chartWidth and chartHeight are the size of the plot area in SVG units.
	chartWidth, chartHeight = 900, 200
	// maxChartTableRows is the maximum number of rows in a chart's data table.
	maxChartTableRows = 6
	// noData stands for a value that a node did not report.
	noData = "no data"
)

// chart is a time series chart with one or two lines. It includes a text summary and a data table
// for accessibility.
type chart struct {
	Title          string
	XTicks, YTicks []axisTick
	// Incomplete is an SVG path that covers the intervals for which some data is missing.
	Incomplete string
	Lines      []chartLine
	Rows       []chartRow
}

// axisTick is an axis label. Position is its distance from the left or top edge, as a percentage.
type axisTick struct{ Position, Label string }

// chartLine is one series of a chart. Latest and Peak are formatted for display; Peak is empty if
// the series has no values. Class is its CSS class, and Path is its SVG path.
type chartLine struct {
	Class, Name, Latest, Peak string
	Path                      string
}

// chartRow is one row of the data table that accompanies a chart.
type chartRow struct {
	Time   string
	Values []string // the maximum of each series since the previous row
}

// series describes one line of a chart. cssClass is the line's CSS class, and name is its label. The
// value function returns NaN for an unknown value.
type series struct {
	cssClass, name string
	value          func(*client.ActivityInterval) float64
}

// axisUnit describes how to scale and format the values on a vertical axis.
type axisUnit struct {
	// prefixFactor is the factor between unit prefixes: 1000, or 1024 for bytes. The axis always
	// extends to at least minAxisTop.
	prefixFactor, minAxisTop float64
	format                   func(float64) string
}

var (
	rateUnit    = axisUnit{1000, 1, formatNumber}
	coresUnit   = axisUnit{1000, .1, formatNumber}
	latencyUnit = axisUnit{1000, float64(time.Millisecond), func(v float64) string {
		return formatLatency(time.Duration(v))
	}}
	bytesUnit = axisUnit{1024, 1 << 20, func(v float64) string {
		return strings.Replace(humanize.Bytes(uint64(v)), ".0 ", " ", 1)
	}}
)

// axisTop returns a round value that is at least peak, and whose half is also round.
func (u axisUnit) axisTop(peak float64) float64 {
	peak, prefix := max(peak, u.minAxisTop), 1.0
	for peak > 1000*prefix {
		prefix *= u.prefixFactor
	}
	decade := prefix * math.Pow(10, math.Floor(math.Log10(peak/prefix)))
	for _, factor := range []float64{1, 2, 3, 4, 6, 8} {
		if factor*decade >= peak {
			return factor * decade
		}
	}
	return 10 * decade
}

// newCharts builds the charts of an activity report. It returns nil if no interval has data. The
// time axis has a label at every multiple of tick.
func newCharts(a *client.Activity, tick time.Duration) []chart {
	if !slices.ContainsFunc(a.Intervals, func(i client.ActivityInterval) bool { return i.Nodes > 0 }) {
		return nil
	}
	type interval = *client.ActivityInterval
	latency := func(i interval, d time.Duration) float64 {
		if i.RequestRate == 0 {
			return math.NaN()
		}
		return float64(d)
	}
	diskLabel := "data size"
	if len(a.Nodes)+len(a.Missing) > 1 {
		diskLabel = "all replicas"
	}
	p := chartBuilder{a, tick}
	charts := []chart{
		p.chart("Requests per second", rateUnit,
			series{"first", "total", func(i interval) float64 { return i.RequestRate }},
			series{"failures", "rejected or failed", func(i interval) float64 { return i.FailureRate }}),
		p.chart("Request latency", latencyUnit,
			series{"first", "p50", func(i interval) float64 { return latency(i, i.P50) }},
			series{"second", "p99", func(i interval) float64 { return latency(i, i.P99) }}),
		p.chart("CPU", coresUnit,
			series{"first", "cores in use", func(i interval) float64 { return valueOrNaN(i.CPUCores) }}),
		p.chart("Memory", bytesUnit,
			series{"first", "resident", func(i interval) float64 { return valueOrNaN(i.MemoryBytes) }}),
		p.chart("Data on disk", bytesUnit,
			series{"first", diskLabel, func(i interval) float64 { return float64(i.DiskBytes) }}),
	}
	if latest := a.Intervals[len(a.Intervals)-1]; latest.Nodes > 0 && latest.RequestRate == 0 {
		// charts[1] is the latency chart. Without requests there is no latency, but the default
		// label "no data" would suggest that a node failed to report.
		for i := range charts[1].Lines {
			charts[1].Lines[i].Latest = "no requests"
		}
	}
	return charts
}

func valueOrNaN[N uint64 | float64](n *N) float64 {
	if n == nil {
		return math.NaN()
	}
	return float64(*n)
}

// chartBuilder builds charts from an activity report, which must have at least one interval.
type chartBuilder struct {
	*client.Activity
	tickInterval time.Duration // time between the labels of the time axis
}

// chart builds a chart with one line for each series.
func (p chartBuilder) chart(title string, u axisUnit, allSeries ...series) chart {
	values, highest := make([][]float64, len(allSeries)), 0.0
	for k, s := range allSeries {
		for i := range p.Intervals {
			v := math.NaN()
			if p.Intervals[i].Nodes > 0 {
				v = s.value(&p.Intervals[i])
			}
			values[k] = append(values[k], v)
		}
		highest = peak(append(values[k], highest))
	}
	top := u.axisTop(highest)
	c := chart{
		Title: title, XTicks: p.timeTicks(), Incomplete: p.svgMissingDataPath(), Rows: p.tableRows(u, values),
		YTicks: []axisTick{{"0%", u.format(top)}, {"50%", u.format(top / 2)}, {"100%", "0"}},
	}
	last := len(p.Intervals) - 1
	for k, s := range allSeries {
		line := chartLine{
			Class: s.cssClass, Name: s.name, Latest: u.formatOrNoData(values[k][last]),
			Path: p.svgLinePath(values[k], top),
		}
		if v := peak(values[k]); !math.IsNaN(v) {
			line.Peak = u.format(v)
		}
		c.Lines = append(c.Lines, line)
	}
	return c
}

// formatOrNoData formats v, or returns noData if v is NaN (unknown).
func (u axisUnit) formatOrNoData(v float64) string {
	if math.IsNaN(v) {
		return noData
	}
	return u.format(v)
}

// peak returns the highest known value, or NaN if there is none.
func peak(values []float64) float64 {
	highest := math.NaN()
	for _, v := range values {
		if math.IsNaN(highest) || v > highest {
			highest = v
		}
	}
	return highest
}

// timeRange returns the times at the left and right edges.
func (p chartBuilder) timeRange() (start, end time.Time) {
	return p.Intervals[0].End.Add(-p.Step), p.Intervals[len(p.Intervals)-1].End
}

// xFraction returns the horizontal position of t, from 0 (left edge) to 1 (right edge).
func (p chartBuilder) xFraction(t time.Time) float64 {
	start, end := p.timeRange()
	return float64(t.Sub(start)) / float64(end.Sub(start))
}

func (p chartBuilder) timeTicks() (ticks []axisTick) {
	start, end := p.timeRange()
	for t := start.Truncate(p.tickInterval).Add(p.tickInterval); !t.After(end); t = t.Add(p.tickInterval) {
		ticks = append(ticks, axisTick{strconv.FormatFloat(100*p.xFraction(t), 'f', 1, 64) + "%", formatTime(t, "15:04")})
	}
	return ticks
}

// svgLinePath returns an SVG path with a gap at each unknown value. Each segment starts with a line of
// length zero, so that an isolated value appears as a dot.
func (p chartBuilder) svgLinePath(values []float64, top float64) string {
	var path strings.Builder
	for i, v := range values {
		if math.IsNaN(v) {
			continue
		}
		format := "L%.0f %.0f"
		if i == 0 || math.IsNaN(values[i-1]) {
			format = "M%.0f %.0fh0"
		}
		fmt.Fprintf(&path, format, chartWidth*p.xFraction(p.Intervals[i].End), chartHeight*(1-v/top))
	}
	return path.String()
}

// svgMissingDataPath returns an SVG path that shades the intervals for which some node's data is
// missing.
func (p chartBuilder) svgMissingDataPath() string {
	var path strings.Builder
	from, _ := p.timeRange()
	for _, i := range p.Intervals {
		if i.Partial || i.Nodes > 0 && i.Nodes < len(p.Nodes) {
			left, right := chartWidth*p.xFraction(from), chartWidth*p.xFraction(i.End)
			fmt.Fprintf(&path, "M%.0f 0H%.0fV%dH%.0fz", left, right, chartHeight, left)
		}
		from = i.End
	}
	return path.String()
}

// tableRows condenses a chart's values into at most maxChartTableRows rows for its data table.
func (p chartBuilder) tableRows(u axisUnit, values [][]float64) (rows []chartRow) {
	size := (len(p.Intervals) + maxChartTableRows - 1) / maxChartTableRows
	for from := 0; from < len(p.Intervals); from += size {
		to := min(from+size, len(p.Intervals))
		row := chartRow{Time: formatTime(p.Intervals[to-1].End, time.TimeOnly)}
		for _, line := range values {
			row.Values = append(row.Values, u.formatOrNoData(peak(line[from:to])))
		}
		rows = append(rows, row)
	}
	return rows
}
