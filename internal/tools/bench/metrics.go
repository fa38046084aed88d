package bench

import (
	"fmt"
	"io"
	"os"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

// Names of the metrics that the benchmark reads. A node may lack any of them.
const (
	metricCPU            = "process_cpu_seconds_total"
	metricMemory         = "process_resident_memory_bytes"
	metricStartTime      = "process_start_time_seconds"
	metricAllocatedBytes = "go_memstats_alloc_bytes_total"
	metricAllocations    = "go_memstats_mallocs_total"
	metricFsyncs         = "starling_storage_fsyncs_total"
	metricFsyncSeconds   = "starling_storage_fsync_seconds_total"
	metricWALBytes       = "starling_storage_wal_written_bytes_total"
	metricFlushedBytes   = "starling_storage_flush_written_bytes_total"
	metricCompactedBytes = "starling_storage_compaction_written_bytes_total"
	metricPeerFrames     = "starling_peer_frames_sent_total"
	metricPeerRequests   = "starling_peer_requests_sent_total"
	metricShed           = "starling_requests_shed_total"
)

// Metrics maps counter and gauge names to their values, summed over all labels.
type Metrics map[string]float64

// ParseMetrics parses the Prometheus text format. It ignores histograms and summaries.
func ParseMetrics(page io.Reader) (Metrics, error) {
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(page)
	if err != nil {
		return nil, fmt.Errorf("failed to parse metrics: %w", err)
	}
	m := make(Metrics, len(families))
	for _, f := range families {
		m.add(f)
	}
	return m, nil
}

// add adds the values of all of f's label combinations to the entry for f's name.
func (m Metrics) add(f *dto.MetricFamily) {
	for _, sample := range f.GetMetric() {
		switch f.GetType() {
		case dto.MetricType_COUNTER:
			m[f.GetName()] += sample.GetCounter().GetValue()
		case dto.MetricType_GAUGE:
			m[f.GetName()] += sample.GetGauge().GetValue()
		case dto.MetricType_UNTYPED:
			m[f.GetName()] += sample.GetUntyped().GetValue()
		}
	}
}

// SelfMetrics returns the ProcessMetrics of the current process.
func SelfMetrics() Metrics { return ProcessMetrics(os.Getpid()) }

// ProcessMetrics returns the metrics of a local process. The result is empty if the operating
// system does not provide them.
func ProcessMetrics(pid int) Metrics {
	registry := prometheus.NewRegistry()
	registry.MustRegister(collectors.NewProcessCollector(collectors.ProcessCollectorOpts{
		PidFn: func() (int, error) { return pid, nil },
	}))
	families, err := registry.Gather()
	m := make(Metrics)
	if err != nil {
		return m
	}
	for _, f := range families {
		m.add(f)
	}
	return m
}

// CPUSince returns the CPU time used between an earlier sample and m. ok is false if either sample
// lacks the metric or the counter decreased.
func (m Metrics) CPUSince(before Metrics) (seconds float64, ok bool) {
	now, known := m[metricCPU]
	prev, hasPrev := before[metricCPU]
	return now - prev, known && hasPrev && now >= prev
}
