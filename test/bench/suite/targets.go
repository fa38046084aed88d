//go:build unix

package main

// target is a performance target for a workload or another measurement.
type target struct {
	workload, label string
	// limit bounds the metric or, if the target names another store, the ratio of the metric to
	// that store's.
	limit      float64
	relativeTo string
	metric     func(report) float64
}

// A measurement has regressed if its median ratio to the binary given by --release is beyond one of
// these limits. Throughput gets more room, because it also varies with the disk and with other load.
const (
	maxCPURatio        = 1.1
	minThroughputRatio = 0.85
)

// The median of all runs must not exceed upperBounds, and must reach lowerBounds.
var (
	upperBounds = regressionTargets("server CPU relative to the release", maxCPURatio, serverCPU)
	lowerBounds = regressionTargets("throughput relative to the release", minThroughputRatio, opsPerSecond)
)

// regressionTargets returns a target relative to the release for every measurement.
func regressionTargets(label string, limit float64, metric func(report) float64) (targets []target) {
	for _, name := range allMeasurements {
		targets = append(targets, target{name, label, limit, storeRelease, metric})
	}
	return targets
}

// Absolute targets of the size suite. Each is evaluated once, rather than once per run.
const (
	// maxReadAmplification applies to every sample of every node. It includes the three L0 sublevels
	// that a node defers while writes dominate.
	maxReadAmplification = 5 + 3
	// minLastTenthRatio is the rate of the last tenth of the load relative to the first.
	minLastTenthRatio = 0.7
	// maxDebtGrowth is in bytes of debt per byte written. It is not 0, because even a stable debt
	// rises and falls with each flush and compaction.
	maxDebtGrowth = 0.05
	// maxSpaceAmplification is the disk use relative to the live data.
	maxSpaceAmplification = 2
)

// Absolute targets for the size suite's figures.
const (
	maxRecordsPerRead    = 1.1
	maxRecordsPerItem    = 2.5
	minTransferRateShare = 0.3
	minDiskFreedShare    = 0.15
)

// The median of all runs must not exceed figureUpperBounds, and must reach figureLowerBounds.
var (
	figureUpperBounds = []target{
		{uniformRead, "records read per read", maxRecordsPerRead, "", figure(recordsRead)},
		{httpRead, "records read per read", maxRecordsPerRead, "", figure(recordsRead)},
		{coldRead, "records read per read", maxRecordsPerRead, "", figure(recordsRead)},
		{coldHTTPRead, "records read per read", maxRecordsPerRead, "", figure(recordsRead)},
		{fullSpeedJoin, "records read per item moved", maxRecordsPerItem, "", figure(recordsRead)},
		{differingJoin, "records read per item moved", maxRecordsPerItem, "", figure(recordsRead)},
		{rebuildNode, "records read per item rebuilt", maxRecordsPerItem, "", figure(recordsRead)},
	}
	figureLowerBounds = []target{
		{loadedJoin, "share of the default --transfer-rate", minTransferRateShare, "", figure(transferRateShare)},
		{reclaimDisk, "share of disk space freed, the worst node", minDiskFreedShare, "", figure(diskFreedShare)},
	}
)

// advisoryBounds lists aspirational upper bounds. Missing one does not affect the exit code.
var advisoryBounds = []target{
	{"a", "server CPU relative to the baseline", 1.3, storeBaseline, serverCPU},
	{"b", "server CPU relative to the baseline", 1.2, storeBaseline, serverCPU},
	{"c", "server CPU relative to the baseline", 1.3, storeBaseline, serverCPU},
	{"w", "server CPU relative to the baseline", 1.4, storeBaseline, serverCPU},
	{"a", "server CPU relative to NATS", 0.6, "nats", serverCPU},
	{"b", "server CPU relative to NATS", 0.6, "nats", serverCPU},
	{"c", "server CPU relative to NATS", 0.6, "nats", serverCPU},
	{"w", "server CPU relative to NATS", 0.6, "nats", serverCPU},
	{"a", "server CPU relative to etcd", 0.5, "etcd", serverCPU},
	{"b", "server CPU relative to etcd", 0.5, "etcd", serverCPU},
	{"c", "server CPU relative to etcd", 0.5, "etcd", serverCPU},
	{"w", "server CPU relative to etcd", 0.5, "etcd", serverCPU},
	{"w", "p50 latency relative to the release", 1.1, storeRelease, p50},
	{"w", "p99 latency relative to the release", 1.1, storeRelease, p99},
	{"a", "99th percentile in ms", 15, "", p99},
	{"w", "resident MiB, the largest node", 300, "", residentMiB},
}

func serverCPU(r report) float64 {
	if r.ServerCPU == nil {
		return 0
	}
	return *r.ServerCPU
}

func p50(r report) float64 {
	if r.Result == nil {
		return 0
	}
	return r.Result.Total.Latency.P50
}

func p99(r report) float64 {
	if r.Result == nil {
		return 0
	}
	return r.Result.Total.Latency.P99
}

func residentMiB(r report) float64 {
	if r.Servers == nil {
		return 0
	}
	most := uint64(0)
	for _, p := range r.Servers.Processes {
		most = max(most, p.ResidentBytes)
	}
	return float64(most) / (1 << 20)
}

func opsPerSecond(r report) float64 {
	if r.Result == nil {
		return 0
	}
	return r.Result.Total.PerSecond
}
