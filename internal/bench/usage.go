package bench

import (
	"fmt"
	"math"
	"slices"
)

// NodeSample holds two consecutive scrapes of a node's metrics. The caller scrapes all nodes in
// order (First), and then again in the same order (Second). Comparing the two passes reveals which
// nodes run in the same OS process (see sameProcess), so that its CPU time is counted only once.
type NodeSample struct {
	// Node is the node's name, and Host is the host of its metrics endpoint.
	Node, Host    string
	First, Second Metrics
	// Err is set if the node could not be scraped.
	Err error
}

// Usage is the resource usage of a cluster's processes during a run.
type Usage struct {
	Processes []ProcessUsage `json:"processes"`
	// Notes describe missing metrics and other caveats.
	Notes []string `json:"notes"`
	// CPU is the total CPU time in seconds. Complete reports whether it covers every node.
	CPU      float64 `json:"cpu_seconds"`
	Complete bool    `json:"complete"`
	// Deltas maps a counter's name to its increase during the run, summed over all nodes. It holds
	// only the counters that CostPerOp needs. A value is NaN if any node lacks the counter.
	Deltas Metrics `json:"-"`
}

// ProcessUsage is the resource usage of one process. A field is 0 if its metric is missing.
type ProcessUsage struct {
	// Nodes names the nodes that run in the process.
	Nodes []string `json:"nodes"`
	CPU   float64  `json:"cpu_seconds"`
	// Memory is the resident memory in bytes at the end of the run.
	Memory uint64 `json:"resident_bytes"`
	// Allocated is the number of bytes that the process allocated during the run.
	Allocated float64 `json:"allocated_bytes"`
	// Fsyncs, FsyncSeconds and LogBytes describe writes to the WAL.
	Fsyncs       float64 `json:"fsyncs"`
	FsyncSeconds float64 `json:"fsync_seconds"`
	LogBytes     float64 `json:"log_bytes"`
	// Messages counts requests to other nodes, and Frames counts the batches that carried them.
	Messages float64 `json:"peer_messages"`
	Frames   float64 `json:"peer_frames"`
	// Shed counts client requests that were rejected because of overload.
	Shed float64 `json:"shed"`
}

// NewUsage computes the resource usage between the samples from before and after a run. Both slices
// must list the same nodes in the same order.
func NewUsage(before, after []NodeSample) *Usage {
	u := &Usage{Complete: len(before) > 0 && len(before) == len(after), Deltas: make(Metrics)}
	counted := make([]bool, len(after))
	for i := range min(len(before), len(after)) {
		if counted[i] {
			continue
		}
		if err := checkComparable(before[i], after[i]); err != nil {
			u.Complete = false
			u.Notes = append(u.Notes, fmt.Sprintf("Metrics of %s are unavailable: %v.", after[i].Node, err))
			continue
		}
		p := newProcessUsage(before[i].Second, after[i].First)
		u.addDeltas(processCostMetrics, before[i], after[i])
		for j := i; j < min(len(before), len(after)); j++ {
			if j == i || !counted[j] && after[j].Err == nil && before[j].Err == nil &&
				sameProcess(before[i], before[j]) && sameProcess(after[i], after[j]) {
				counted[j] = true
				p.addNode(after[j].Node, before[j].Second, after[j].First)
				u.addDeltas(nodeCostMetrics, before[j], after[j])
			}
		}
		u.CPU += p.CPU
		u.Processes = append(u.Processes, p)
		if len(p.Nodes) > 1 {
			u.Notes = append(u.Notes, fmt.Sprintf("%d nodes share one process, whose resource usage is counted once.",
				len(p.Nodes)))
		}
	}
	u.Notes = slices.Compact(u.Notes)
	return u
}

// The per-process and per-node metrics from which a Cost is computed.
var (
	processCostMetrics = []string{metricAllocations, metricAllocatedBytes}
	nodeCostMetrics    = []string{
		metricFsyncs, metricPeerRequests, metricWALBytes, metricFlushedBytes, metricCompactedBytes,
	}
)

// addDeltas adds the increase of the named counters between two samples. A missing counter yields
// NaN, which propagates through later additions.
func (u *Usage) addDeltas(names []string, before, after NodeSample) {
	for _, name := range names {
		prev, hasPrev := before.Second[name]
		now, known := after.First[name]
		if !hasPrev || !known {
			now = math.NaN()
		}
		u.Deltas[name] += now - prev
	}
}

// Cost is the average cluster-wide cost of one operation, excluding CPU time. A field is nil if it
// is unknown, since older releases lack some metrics.
type Cost struct {
	// Allocations counts heap objects, and Allocated is their size in bytes.
	Allocations *float64 `json:"allocations"`
	Allocated   *float64 `json:"allocated_bytes"`
	// Fsyncs counts WAL syncs.
	Fsyncs *float64 `json:"fsyncs"`
	// Messages are requests from one node to another.
	Messages *float64 `json:"peer_messages"`
	// Log, Flushed and Compacted are the bytes written by the WAL, flushes and compactions.
	Log       *float64 `json:"log_bytes"`
	Flushed   *float64 `json:"flushed_bytes"`
	Compacted *float64 `json:"compacted_bytes"`
}

// CostPerOp divides the usage by the number of operations. All fields of the result are nil if any
// node's metrics are missing.
func (u *Usage) CostPerOp(operations uint64) Cost {
	perOp := func(name string) *float64 {
		total, known := u.Deltas[name]
		if !known || math.IsNaN(total) || !u.Complete || operations == 0 {
			return nil
		}
		total /= float64(operations)
		return &total
	}
	return Cost{
		Allocations: perOp(metricAllocations), Allocated: perOp(metricAllocatedBytes),
		Fsyncs: perOp(metricFsyncs), Messages: perOp(metricPeerRequests),
		Log: perOp(metricWALBytes), Flushed: perOp(metricFlushedBytes), Compacted: perOp(metricCompactedBytes),
	}
}

// checkComparable returns an error if a node's usage cannot be derived from the two samples.
func checkComparable(before, after NodeSample) error {
	switch {
	case before.Err != nil:
		return before.Err
	case after.Err != nil:
		return after.Err
	case before.Second[metricStartTime] != after.First[metricStartTime]:
		return fmt.Errorf("the node restarted during the run")
	}
	if _, ok := after.First.CPUSince(before.Second); !ok {
		return fmt.Errorf("the node does not report its CPU time")
	}
	return nil
}

// sameProcess reports whether x and y come from one process. y must have been scraped after x in
// both passes. Equal start times are not sufficient, because processes started together can share a
// clock tick. So sameProcess also checks the allocated-bytes counter: if x and y read the same
// counter, its four readings cannot decrease in the order in which they were scraped.
func sameProcess(x, y NodeSample) bool {
	if x.Host != y.Host || x.First[metricStartTime] == 0 || x.First[metricStartTime] != y.First[metricStartTime] {
		return false
	}
	readings := []float64{
		x.First[metricAllocatedBytes], y.First[metricAllocatedBytes],
		x.Second[metricAllocatedBytes], y.Second[metricAllocatedBytes],
	}
	return readings[0] > 0 && slices.IsSorted(readings)
}

func newProcessUsage(before, after Metrics) ProcessUsage {
	return ProcessUsage{
		CPU: counterDelta(metricCPU, before, after), Memory: uint64(after[metricMemory]),
		Allocated: counterDelta(metricAllocatedBytes, before, after),
	}
}

// addNode adds the counters of one node that runs in the process.
func (p *ProcessUsage) addNode(node string, before, after Metrics) {
	p.Nodes = append(p.Nodes, node)
	p.Fsyncs += counterDelta(metricFsyncs, before, after)
	p.FsyncSeconds += counterDelta(metricFsyncSeconds, before, after)
	p.LogBytes += counterDelta(metricWALBytes, before, after)
	p.Messages += counterDelta(metricPeerRequests, before, after)
	p.Frames += counterDelta(metricPeerFrames, before, after)
	p.Shed += counterDelta(metricShed, before, after)
}

func counterDelta(name string, before, after Metrics) float64 {
	return max(after[name]-before[name], 0)
}

// PerMillionOps scales a total to one million operations. It returns 0 if there were no operations.
func PerMillionOps(total float64, operations uint64) float64 {
	if operations == 0 {
		return 0
	}
	return total / float64(operations) * 1e6
}
