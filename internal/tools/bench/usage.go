package bench

import (
	"fmt"
	"math"
	"slices"
)

// NodeSample holds two consecutive scrapes of a node's metrics. The caller scrapes all nodes in
// order (FirstScrape), and then again in the same order (SecondScrape). Comparing the two passes
// reveals which nodes run in the same OS process (see sameProcess), so that its CPU time is counted
// only once.
type NodeSample struct {
	// Node is the node's name, and Host is the host of its metrics endpoint.
	Node, Host                string
	FirstScrape, SecondScrape Metrics
	// Err is set if the node could not be scraped.
	Err error
}

// ClusterUsage is the resource usage of a cluster's processes during a run.
type ClusterUsage struct {
	Processes []ProcessUsage `json:"processes"`
	// Notes describe missing metrics and other caveats.
	Notes []string `json:"notes"`
	// CPUSeconds is the total CPU time in seconds. CoversAllNodes reports whether it covers every
	// node.
	CPUSeconds     float64 `json:"cpu_seconds"`
	CoversAllNodes bool    `json:"complete"`
	// Deltas maps a counter's name to its increase during the run, summed over all nodes. It holds
	// only the counters that CostPerOp needs. A value is NaN if any node lacks the counter.
	Deltas Metrics `json:"-"`
}

// ProcessUsage is the resource usage of one process. A field is 0 if its metric is missing.
type ProcessUsage struct {
	// Nodes names the nodes that run in the process.
	Nodes      []string `json:"nodes"`
	CPUSeconds float64  `json:"cpu_seconds"`
	// ResidentBytes is the resident memory in bytes at the end of the run.
	ResidentBytes uint64 `json:"resident_bytes"`
	// AllocatedBytes is the number of bytes that the process allocated during the run.
	AllocatedBytes float64 `json:"allocated_bytes"`
	// Fsyncs, FsyncSeconds and WALBytes describe writes to the WAL.
	Fsyncs       float64 `json:"fsyncs"`
	FsyncSeconds float64 `json:"fsync_seconds"`
	WALBytes     float64 `json:"log_bytes"`
	// PeerRequests counts requests to other nodes, and PeerFrames counts the batches that carried
	// them.
	PeerRequests float64 `json:"peer_messages"`
	PeerFrames   float64 `json:"peer_frames"`
	// ShedRequests counts client requests that were rejected because of overload.
	ShedRequests float64 `json:"shed"`
}

// NewClusterUsage computes the resource usage between the samples from before and after a run. Both
// slices must list the same nodes in the same order.
func NewClusterUsage(before, after []NodeSample) *ClusterUsage {
	u := &ClusterUsage{CoversAllNodes: len(before) > 0 && len(before) == len(after), Deltas: make(Metrics)}
	counted := make([]bool, len(after))
	for i := range min(len(before), len(after)) {
		if counted[i] {
			continue
		}
		if err := checkComparable(before[i], after[i]); err != nil {
			u.CoversAllNodes = false
			u.Notes = append(u.Notes, fmt.Sprintf("Metrics of %s are unavailable: %v.", after[i].Node, err))
			continue
		}
		p := newProcessUsage(before[i].SecondScrape, after[i].FirstScrape)
		u.addDeltas(processCostMetrics, before[i], after[i])
		for j := i; j < min(len(before), len(after)); j++ {
			if j == i || !counted[j] && after[j].Err == nil && before[j].Err == nil &&
				sameProcess(before[i], before[j]) && sameProcess(after[i], after[j]) {
				counted[j] = true
				p.addNode(after[j].Node, before[j].SecondScrape, after[j].FirstScrape)
				u.addDeltas(nodeCostMetrics, before[j], after[j])
			}
		}
		u.CPUSeconds += p.CPUSeconds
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
func (u *ClusterUsage) addDeltas(names []string, before, after NodeSample) {
	for _, name := range names {
		prev, hasPrev := before.SecondScrape[name]
		now, known := after.FirstScrape[name]
		if !hasPrev || !known {
			now = math.NaN()
		}
		u.Deltas[name] += now - prev
	}
}

// Cost is the average cluster-wide cost of one operation, excluding CPU time. A field is nil if it
// is unknown, because a node did not report its metric.
type Cost struct {
	// Allocations counts heap objects, and AllocatedBytes is their size in bytes.
	Allocations    *float64 `json:"allocations"`
	AllocatedBytes *float64 `json:"allocated_bytes"`
	// Fsyncs counts WAL syncs.
	Fsyncs *float64 `json:"fsyncs"`
	// PeerRequests are requests from one node to another.
	PeerRequests *float64 `json:"peer_messages"`
	// WALBytes, FlushedBytes and CompactedBytes are the bytes written by the WAL, flushes and
	// compactions.
	WALBytes       *float64 `json:"log_bytes"`
	FlushedBytes   *float64 `json:"flushed_bytes"`
	CompactedBytes *float64 `json:"compacted_bytes"`
}

// CostPerOp divides the usage by the number of operations. All fields of the result are nil if any
// node's metrics are missing.
func (u *ClusterUsage) CostPerOp(operations uint64) Cost {
	perOp := func(name string) *float64 {
		total, known := u.Deltas[name]
		if !known || math.IsNaN(total) || !u.CoversAllNodes || operations == 0 {
			return nil
		}
		total /= float64(operations)
		return &total
	}
	return Cost{
		Allocations: perOp(metricAllocations), AllocatedBytes: perOp(metricAllocatedBytes),
		Fsyncs: perOp(metricFsyncs), PeerRequests: perOp(metricPeerRequests),
		WALBytes: perOp(metricWALBytes), FlushedBytes: perOp(metricFlushedBytes),
		CompactedBytes: perOp(metricCompactedBytes),
	}
}

// checkComparable returns an error if a node's usage cannot be derived from the two samples.
func checkComparable(before, after NodeSample) error {
	switch {
	case before.Err != nil:
		return before.Err
	case after.Err != nil:
		return after.Err
	case before.SecondScrape[metricStartTime] != after.FirstScrape[metricStartTime]:
		return fmt.Errorf("the node restarted during the run")
	}
	if _, ok := after.FirstScrape.CPUSince(before.SecondScrape); !ok {
		return fmt.Errorf("the node does not report its CPU time")
	}
	return nil
}

// sameProcess reports whether x and y come from one process. y must have been scraped after x in
// both passes. Equal start times are not sufficient, because processes started together can share a
// clock tick. So sameProcess also checks the allocated-bytes counter: if x and y read the same
// counter, its four readings cannot decrease in the order in which they were scraped.
func sameProcess(x, y NodeSample) bool {
	if x.Host != y.Host || x.FirstScrape[metricStartTime] == 0 ||
		x.FirstScrape[metricStartTime] != y.FirstScrape[metricStartTime] {
		return false
	}
	readings := []float64{
		x.FirstScrape[metricAllocatedBytes], y.FirstScrape[metricAllocatedBytes],
		x.SecondScrape[metricAllocatedBytes], y.SecondScrape[metricAllocatedBytes],
	}
	return readings[0] > 0 && slices.IsSorted(readings)
}

func newProcessUsage(before, after Metrics) ProcessUsage {
	return ProcessUsage{
		CPUSeconds: counterDelta(metricCPU, before, after), ResidentBytes: uint64(after[metricMemory]),
		AllocatedBytes: counterDelta(metricAllocatedBytes, before, after),
	}
}

// addNode adds the counters of one node that runs in the process.
func (p *ProcessUsage) addNode(node string, before, after Metrics) {
	p.Nodes = append(p.Nodes, node)
	p.Fsyncs += counterDelta(metricFsyncs, before, after)
	p.FsyncSeconds += counterDelta(metricFsyncSeconds, before, after)
	p.WALBytes += counterDelta(metricWALBytes, before, after)
	p.PeerRequests += counterDelta(metricPeerRequests, before, after)
	p.PeerFrames += counterDelta(metricPeerFrames, before, after)
	p.ShedRequests += counterDelta(metricShed, before, after)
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
