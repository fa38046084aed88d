package console

import (
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
)

func TestChartsLeaveGapsForUnknownValues(t *testing.T) {
	a := &client.Activity{Step: time.Minute, Nodes: make([]client.NodeResources, 2)}
	for i, interval := range []client.ActivityInterval{
		{Nodes: 1, RequestRate: 15, P50: time.Millisecond, P99: 7 * time.Millisecond},
		{},
		{Nodes: 2, RequestRate: 29, P50: 2 * time.Millisecond, P99: 4 * time.Millisecond},
		{Nodes: 2},
	} {
		interval.End = time.Date(2026, 3, 14, 12, i+1, 0, 0, time.UTC)
		a.Intervals = append(a.Intervals, interval)
	}
	charts := newCharts(a, 2*time.Minute)
	requests, latency, cpu := charts[0], charts[1], charts[2]
	for _, c := range [][2]chartLine{
		{requests.Lines[0], {"first", "total", "0", "29", "M225 100h0M675 7h0L900 200"}},
		{latency.Lines[1], {"second", "p99", "no requests", "7 ms", "M225 25h0M675 100h0"}},
		{cpu.Lines[0], {"first", "cores in use", noData, "", ""}},
	} {
		if c[0] != c[1] {
			t.Errorf("got %+v, want %+v", c[0], c[1])
		}
	}
	if !slices.Equal(latency.YTicks, []axisTick{{"0%", "8 ms"}, {"50%", "4 ms"}, {"100%", "0"}}) ||
		!slices.Equal(latency.XTicks, []axisTick{{"50.0%", "12:02"}, {"100.0%", "12:04"}}) {
		t.Errorf("the axes are %v and %v", latency.XTicks, latency.YTicks)
	}
	if requests.Incomplete != "M0 0H225V200H0z" || requests.Rows[1].Values[0] != noData {
		t.Errorf("the shaded area is %q, and the rows are %v", requests.Incomplete, requests.Rows)
	}
	a.Nodes, a.Intervals[3].Partial = a.Nodes[:1], true
	if disk := newCharts(a, time.Minute)[4]; disk.Incomplete != "M675 0H900V200H675z" ||
		disk.Lines[0].Name != "data size" {
		t.Errorf("the disk chart of one node is %+v", disk)
	}
	a.Intervals = a.Intervals[1:2]
	if charts := newCharts(a, time.Minute); charts != nil {
		t.Errorf("a report without samples has the charts %v", charts)
	}
}

func TestAxisTop(t *testing.T) {
	for _, c := range []struct {
		unit axisUnit
		peak float64
		want string
	}{
		{rateUnit, 0, "1"}, {rateUnit, 1000, "1,000"}, {rateUnit, 8001, "10,000"}, {coresUnit, .25, "0.3"},
		{latencyUnit, 467e6, "600 ms"}, {latencyUnit, 1.2e9, "2 s"},
		{bytesUnit, 14 << 20, "20 MiB"}, {bytesUnit, 1010 << 20, "1 GiB"}, {bytesUnit, 3 << 40, "3 TiB"},
	} {
		if got := c.unit.format(c.unit.axisTop(c.peak)); got != c.want {
			t.Errorf("the axis for %v ends at %s, want %s", c.peak, got, c.want)
		}
	}
}
