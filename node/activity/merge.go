package activity

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/node/telemetry"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// maxSampleGapMs is how much of a chart interval a node's load samples may fail to cover before
// the interval is marked as having partial data. It allows for scheduling delays.
const maxSampleGapMs = 1000

// Merger combines the replies of several nodes. It sums their latency histograms before it computes
// percentiles, because percentiles cannot be averaged. It is not safe for concurrent use.
type Merger struct {
	intervals    []*pb.ActivityInterval
	latencies    []telemetry.LatencyHistogram // latencies[i] is the histogram of intervals[i]
	window       Window
	nodes        []*pb.NodeResources
	events       []*pb.NodeEvent
	conflicts    conflictTotals
	siblings     siblingTotals
	bucketEvents bucketEventTotals
}

// NewMerger returns a Merger for replies that cover w.
func NewMerger(w Window) *Merger {
	m := &Merger{window: w, latencies: make([]telemetry.LatencyHistogram, w.numIntervals())}
	for i := range int64(w.numIntervals()) {
		m.intervals = append(m.intervals, &pb.ActivityInterval{EndMs: min(w.startMs+(i+1)*w.stepMs, w.endMs)})
	}
	return m
}

// Add merges the reply of one node. It ignores malformed intervals.
func (m *Merger) Add(reply *peerpb.ReadActivityReply) {
	if reply.GetResources() != nil {
		m.nodes = append(m.nodes, reply.GetResources())
	}
	m.AddEvents(reply.GetEvents())
	m.conflicts.add(reply)
	m.siblings.add(reply)
	m.bucketEvents.add(reply)
	for _, t := range reply.GetIntervals() {
		if t.GetIndex() >= uint32(len(m.intervals)) || t.GetObservedMs() <= 0 ||
			len(t.GetLatencyCounts()) != len(telemetry.LatencyHistogram{}) {
			continue
		}
		latency := (*telemetry.LatencyHistogram)(t.GetLatencyCounts())
		m.latencies[t.GetIndex()].Add(latency)
		sum := m.intervals[t.GetIndex()]
		lengthMs := sum.GetEndMs() - m.window.startMs - int64(t.GetIndex())*m.window.stepMs
		sum.Partial = sum.Partial || lengthMs-t.GetObservedMs() > maxSampleGapMs
		// Choose the duration by which counts are divided to get rates. If the node was running for
		// only part of the interval, use the whole interval anyway: other nodes may have served its
		// clients for the rest, so extrapolating would count those requests twice. If the node's
		// process stalled, its samples can cover more than the interval, so use the time covered.
		seconds := float64(max(t.GetObservedMs(), lengthMs)) / 1e3
		sum.RequestRate += float64(latency.Count()+t.GetEarlyRejections()) / seconds
		sum.FailureRate += float64(t.GetFailures()+t.GetEarlyRejections()) / seconds
		sum.DiskBytes += t.GetDiskBytes()
		var cpu *float64
		if t.CpuUs != nil {
			cpu = proto.Float64(float64(t.GetCpuUs()) / 1e6 / seconds)
		}
		if sum.Nodes++; sum.Nodes == 1 {
			sum.CpuCores, sum.MemoryBytes = cpu, t.MemoryBytes
		} else {
			sum.CpuCores, sum.MemoryBytes =
				sumIfBothSet(sum.CpuCores, cpu), sumIfBothSet(sum.MemoryBytes, t.MemoryBytes)
		}
	}
}

// sumIfBothSet returns the sum of two optional values, or nil if either is unknown.
func sumIfBothSet[N uint64 | float64](a, b *N) *N {
	if a == nil || b == nil {
		return nil
	}
	return new(*a + *b)
}

// AddEvents merges events that are ordered oldest first, and keeps the newest maxEvents.
func (m *Merger) AddEvents(events []*pb.NodeEvent) {
	for _, e := range slices.Backward(events) {
		m.events = append(m.events, e)
	}
	slices.SortStableFunc(m.events, func(a, b *pb.NodeEvent) int { return cmp.Compare(b.GetTimeMs(), a.GetTimeMs()) })
	m.events = m.events[:min(len(m.events), maxEvents)]
}

// Response returns the merged replies.
func (m *Merger) Response() *pb.GetActivityResponse {
	for i, interval := range m.intervals {
		interval.P50Us = uint64(m.latencies[i].Quantile(.5).Microseconds())
		interval.P99Us = uint64(m.latencies[i].Quantile(.99).Microseconds())
	}
	slices.SortFunc(m.nodes, func(a, b *pb.NodeResources) int { return cmp.Compare(a.GetName(), b.GetName()) })
	return &pb.GetActivityResponse{StepMs: m.window.stepMs, Intervals: m.intervals, Nodes: m.nodes, Events: m.events}
}
