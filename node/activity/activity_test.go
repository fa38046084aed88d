package activity

import (
	"context"
	"fmt"
	"math"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/node/telemetry"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

var noon = time.Date(2026, 3, 14, 12, 0, 0, 0, time.UTC)

func mustWindow(t *testing.T, now time.Time, length time.Duration) Window {
	t.Helper()
	w, err := NewWindow(now, length.Milliseconds())
	if err != nil {
		t.Fatal(err)
	}
	return w
}

func TestWindow(t *testing.T) {
	now := noon.Add(7*time.Minute + 31*time.Second) // the 12:07:30 sample may not be recorded yet
	for length, want := range map[time.Duration]int{
		0: 0, time.Second: 1, 15 * time.Minute: 90, time.Hour: 60, 6 * time.Hour: 72, 24 * time.Hour: 72,
	} {
		w := mustWindow(t, now, length)
		if w.numIntervals() != want || w.endMs != now.Add(-11*time.Second).UnixMilli() || w.startMs%w.stepMs != 0 {
			t.Errorf("%v: %+v has %d intervals, want %d", length, w, w.numIntervals(), want)
		}
		if got, err := WindowFromProto(w.Proto()); got != w || err != nil {
			t.Errorf("%v: a peer decodes %+v, %v", length, got, err)
		}
	}
	for _, lengthMs := range []int64{-1, sampleRetention.Milliseconds() + 1, math.MaxInt64} {
		if _, err := NewWindow(now, lengthMs); err == nil {
			t.Errorf("a range of %d ms was accepted", lengthMs)
		}
	}
	for _, m := range []*peerpb.ReadActivity{
		nil, {EndMs: 91, StepMs: 1}, {StartMs: 2, EndMs: 1, StepMs: 1}, {EndMs: 1, StepMs: math.MaxInt64},
		{StartMs: math.MinInt64, EndMs: math.MaxInt64, StepMs: 1},
	} {
		if _, err := WindowFromProto(m); err == nil {
			t.Errorf("%v was accepted", m)
		}
	}
}

// Cluster percentiles must come from the merged histograms. Averaging these nodes' percentiles
// would wrongly give a p50 of 750 ms and a p99 of 1 s.
func TestMergeUsesHistograms(t *testing.T) {
	m := NewMerger(mustWindow(t, noon, 30*time.Second))
	busy, slow := telemetry.LatencyHistogram{3: 995}, telemetry.LatencyHistogram{12: 5}
	m.Add(&peerpb.ReadActivityReply{Intervals: []*peerpb.ActivityTotals{
		{Index: 1, ObservedMs: 10_000, LatencyCounts: make([]uint64, len(busy))},
		{
			Index: 2, ObservedMs: 10_000, LatencyCounts: busy[:], CpuUs: proto.Uint64(5e6),
			MemoryBytes: proto.Uint64(100), DiskBytes: 1,
		},
	}})
	m.Add(&peerpb.ReadActivityReply{Intervals: []*peerpb.ActivityTotals{
		{Index: 2, ObservedMs: 5000, LatencyCounts: slow[:], Failures: 5, CpuUs: proto.Uint64(5e6), DiskBytes: 2},
		{Index: 1, ObservedMs: 20_000, LatencyCounts: make([]uint64, len(busy)), EarlyRejections: 40},
		// The remaining intervals are malformed.
		{Index: 3, ObservedMs: 1, LatencyCounts: slow[:]},
		{Index: 0, LatencyCounts: slow[:]},
		{Index: 0, ObservedMs: 1, LatencyCounts: slow[1:]},
	}})
	end := noon.Add(-sampleInterval).UnixMilli()
	want := &pb.GetActivityResponse{StepMs: 10_000, Intervals: []*pb.ActivityInterval{
		{EndMs: end - 20_000},
		{EndMs: end - 10_000, Nodes: 2, RequestRate: 2, FailureRate: 2},
		{
			EndMs: end, Nodes: 2, RequestRate: 100, FailureRate: .5, P50Us: 1502, P99Us: 1994,
			CpuCores: proto.Float64(1), DiskBytes: 3, Partial: true,
		},
	}}
	if got := m.Response(); !proto.Equal(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
}

func TestHistoryIsBounded(t *testing.T) {
	r := NewRecorder("n1", "test", func() time.Time { return noon })
	for i := range 2*maxSamples + 7 {
		s := sample{endMs: noon.UnixMilli() + int64(i-2*maxSamples-6)*10_000, measuredDuration: sampleInterval}
		s.requests.Latency[0], s.diskBytes = 1, uint64(i)
		r.recordSample(s)
	}
	totals := r.Totals(mustWindow(t, noon.Add(sampleRecordingDelay), sampleRetention))
	if len(r.samples) != maxSamples || len(totals) != 72 || totals[71].GetDiskBytes() != uint64(2*maxSamples+6) {
		t.Fatalf("%d samples in %d intervals", len(r.samples), len(totals))
	}
	for _, interval := range totals {
		if interval.GetLatencyCounts()[0] != 120 || interval.GetObservedMs() != 1_200_000 {
			t.Fatalf("an interval of 20 minutes is %v", interval)
		}
	}
}

type mutableSource struct{ atomic.Pointer[State] }

func (s *mutableSource) ActivityState() State { return *s.Load() }

func eventMessages(events []*pb.NodeEvent) (out []string) {
	for _, e := range events {
		out = append(out, e.GetNode()+" "+e.GetMessage())
	}
	return out
}

func TestRunSamplesLoadAndState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		time.Sleep(2 * time.Second) // the first sample covers only 8 seconds
		metrics, source := telemetry.NewMetrics("test"), new(mutableSource)
		metrics.RecordRequest("get", "quorum", "ok", time.Second) // before sampling starts, so not counted
		source.Store(&State{UnavailableReason: "starting"})
		r := NewRecorder("n1", "1.2", time.Now)
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		wg.Go(func() { r.Run(ctx, metrics, source) })
		defer wg.Wait()
		defer cancel()
		synctest.Wait()
		for _, state := range []State{
			{}, {UnavailableReason: "9 MiB free"}, {UnavailableReason: "8 MiB free"},
			{DiskBytes: 4711, CertificateExpires: noon},
		} {
			source.Store(&state)
			for range 80 {
				metrics.RecordRequest("put", "quorum", "ok", time.Millisecond)
			}
			time.Sleep(sampleInterval)
		}
		w := mustWindow(t, time.Now(), 50*time.Second)
		m := NewMerger(w)
		m.Add(&peerpb.ReadActivityReply{Intervals: r.Totals(w)})
		var rates []float64
		intervals := m.Response().GetIntervals()
		for _, interval := range intervals {
			rates = append(rates, interval.GetRequestRate())
		}
		if !slices.Equal(rates, []float64{0, 8, 8, 8, 8}) || !intervals[1].GetPartial() ||
			intervals[2].GetPartial() || intervals[0].GetNodes() != 0 ||
			intervals[4].GetDiskBytes() != 4711 {
			t.Errorf("intervals: %v", intervals)
		}
		want := []string{
			"n1 started, version 1.2", "n1 degraded: 9 MiB free", "n1 recovered",
			"n1 loaded a new certificate, valid until 2026-03-14",
		}
		if got := eventMessages(r.Events("")); !slices.Equal(got, want) {
			t.Errorf("events: %q, want %q", got, want)
		}
	})
}

func TestPeerEvents(t *testing.T) {
	r := NewRecorder("n1", "test", func() time.Time { return noon })
	for _, state := range []membership.State{
		membership.Alive, membership.Suspect, membership.Alive, membership.Dead, membership.Alive,
		membership.Suspect, membership.Alive, membership.Left,
	} {
		r.RecordPeerState("n2", state)
	}
	want := []string{"n2 marked dead by n1", "n2 reachable again from n1", "n2 shut down"}
	if got := eventMessages(r.Events("n2")); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestPeerEventsDoNotEvictOwnEvents(t *testing.T) {
	r := NewRecorder("n1", "test", func() time.Time { return noon })
	for range 2 * maxEvents {
		r.RecordPeerState("n2", membership.Dead)
	}
	if own, peer := len(r.Events("n1")), len(r.Events("n2")); own != 1 || peer != maxEvents {
		t.Errorf("got %d own events and %d peer events", own, peer)
	}
}

func TestEventsAreBounded(t *testing.T) {
	r := NewRecorder("n1", "test", func() time.Time { return noon })
	for i := range 3 * maxEvents {
		r.recordEvent("n1", fmt.Sprint(i, strings.Repeat("ü", maxMessageBytes)), false)
	}
	m := NewMerger(mustWindow(t, noon, 0))
	m.AddEvents(r.Events(""))
	m.AddEvents(r.Events(""))
	got := m.Response()
	newest := got.GetEvents()[0].GetMessage()
	if _, err := proto.Marshal(got); err != nil || len(r.events) != maxEvents || len(got.GetEvents()) != maxEvents ||
		!strings.HasPrefix(newest, "299") || len(newest) > maxMessageBytes+len("...") {
		t.Errorf("%d events, %d merged, newest %q, error %v", len(r.events), len(got.GetEvents()), newest, err)
	}
}

func TestProcessUsageIsSplitAmongNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		source := new(mutableSource)
		source.Store(&State{})
		for range 2 { // the goroutines exit when the test's context is canceled
			go NewRecorder("n1", "test", time.Now).Run(t.Context(), telemetry.NewMetrics("test"), source)
		}
		synctest.Wait()
		if got := (processUsage{time.Second, true, 100}).perNodeShare(); got !=
			(processUsage{time.Second / 2, true, 50}) {
			t.Errorf("the share of one of two nodes is %+v", got)
		}
	})
}

func TestProcessUsageFollowsWork(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("resident memory is known only on Linux")
	}
	const size = 64 << 20
	before := readProcessUsage()
	touched := slices.Repeat([]byte{1}, size)
	after := readProcessUsage()
	runtime.KeepAlive(touched)
	if !after.hasCPU || after.cpu <= before.cpu || after.residentBytes < size || after.residentBytes > 16*size {
		t.Errorf("usage went from %+v to %+v", before, after)
	}
}
