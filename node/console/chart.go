package console

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/starling-db/starling/internal/humanize"
)

// MetricsSample is a sample of the local node's metrics over an interval of a few seconds.
type MetricsSample struct {
	// End is the end of the interval.
	End time.Time
	// Requests is the number of client requests per second. Failed is the number per second that
	// were rejected or failed.
	Requests, Failed float64
	// Typical and Slow are the p50 and p99 request latencies.
	Typical, Slow time.Duration
	// DiskBytes is the size of the node's data on disk.
	DiskBytes uint64
}

// Chart dimensions.
const (
	chartWidth, chartHeight = 600, 100
	// minChartSpan is the minimum time span of a chart. A shorter span would exaggerate the
	// fluctuations of a node that has just started.
	minChartSpan = 5 * time.Minute
	// maxChartRows is the maximum number of rows in a chart's data table.
	maxChartRows = 6
)

// chart is a time series chart with one or two lines. It includes a text summary and a data table
// for accessibility.
type chart struct {
	Title string
	// From and Until are the labels of the time axis.
	From, Until string
	Lines       []chartLine
	Rows        []chartRow
}

// chartLine is one series of a chart. Now and Max are its latest and peak values, formatted for
// display. Class is its CSS class, and Path is its SVG path.
type chartLine struct {
	Class, Name, Now, Max string
	Path                  string
}

type chartRow struct {
	Time   string
	Values []string // the maximum of each series since the previous row
}

// series describes one line of a chart and how to extract its value from a metrics sample.
type series struct {
	class, name  string
	extractValue func(MetricsSample) float64
}

// charts builds the request rate, latency and disk usage charts.
func charts(moments []MetricsSample) []chart {
	if len(moments) < 2 {
		return nil
	}
	rate := func(v float64) string {
		if v >= 100 {
			return formatInt(int64(v))
		}
		return strconv.FormatFloat(v, 'f', 1, 64)
	}
	span := func(v float64) string { return time.Duration(v).Round(10 * time.Microsecond).String() }
	size := func(v float64) string { return humanize.Bytes(uint64(v)) }
	return []chart{
		newChart("Requests per second", moments, rate,
			series{"first", "total", func(m MetricsSample) float64 { return m.Requests }},
			series{"bad", "rejected or failed", func(m MetricsSample) float64 { return m.Failed }}),
		newChart("Latency", moments, span, series{"first", "p50",
			func(m MetricsSample) float64 { return float64(m.Typical) }},
			series{"look", "p99", func(m MetricsSample) float64 { return float64(m.Slow) }}),
		newChart("Disk usage", moments, size,
			series{"first", "data", func(m MetricsSample) float64 { return float64(m.DiskBytes) }}),
	}
}

func newChart(title string, moments []MetricsSample, text func(float64) string, allSeries ...series) chart {
	end := moments[len(moments)-1].End
	length := max(end.Sub(moments[0].End), minChartSpan)
	c := chart{Title: title, From: formatTimeOfDay(end.Add(-length)), Until: formatTimeOfDay(end)}
	top := 0.0
	for _, f := range allSeries {
		for _, m := range moments {
			top = max(top, f.extractValue(m))
		}
	}
	for _, f := range allSeries {
		var path strings.Builder
		peak := 0.0
		for i, m := range moments {
			v := f.extractValue(m)
			peak = max(peak, v)
			x, y := chartWidth*(1-float64(end.Sub(m.End))/float64(length)), 0.0
			if top > 0 {
				y = v / top
			}
			fmt.Fprintf(&path, "%c%.0f %.0f", "ML"[min(i, 1)], max(x, 0), chartHeight-2-(chartHeight-6)*y)
		}
		c.Lines = append(c.Lines,
			chartLine{f.class, f.name, text(f.extractValue(moments[len(moments)-1])), text(peak), path.String()})
	}
	step := (len(moments) + maxChartRows - 1) / maxChartRows
	for from := 0; from < len(moments); from += step {
		part := moments[from:min(from+step, len(moments))]
		row := chartRow{Time: formatTimeOfDay(part[len(part)-1].End)}
		for _, f := range allSeries {
			peak := 0.0
			for _, m := range part {
				peak = max(peak, f.extractValue(m))
			}
			row.Values = append(row.Values, text(peak))
		}
		c.Rows = append(c.Rows, row)
	}
	return c
}

// formatTimeOfDay formats t as a time of day in UTC.
func formatTimeOfDay(t time.Time) string { return t.UTC().Format("15:04:05") }
