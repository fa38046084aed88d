package telemetry

import (
	"reflect"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

// statsCollector is a prometheus.Collector that converts the fields of a Sample to metrics at every
// scrape.
type statsCollector struct {
	source atomic.Pointer[Source]
	descs  map[string]*prometheus.Desc // keyed by the "metric" tag of a Sample field
}

func newStatsCollector() *statsCollector {
	s := &statsCollector{descs: make(map[string]*prometheus.Desc)}
	for field := range reflect.TypeFor[Sample]().Fields() {
		stats := field.Type
		if stats.Kind() == reflect.Slice {
			stats = stats.Elem()
		}
		var labels []string
		for f := range stats.Fields() {
			if label, ok := f.Tag.Lookup("label"); ok {
				labels = append(labels, label)
				continue
			}
			name := f.Tag.Get("metric")
			s.descs[name] = prometheus.NewDesc(prometheus.BuildFQName(namespace, "", name), f.Tag.Get("help"),
				labels, nil)
		}
	}
	return s
}

// SetSource sets the source to sample. Nothing is sampled until it is called.
func (m *Metrics) SetSource(s Source) { m.statsCollector.source.Store(&s) }

// Describe sends the descriptions of all metrics.
func (s *statsCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range s.descs {
		ch <- d
	}
}

// Collect samples the source.
func (s *statsCollector) Collect(ch chan<- prometheus.Metric) {
	source := s.source.Load()
	if source == nil {
		return
	}
	seen := make(map[string]bool)
	for _, stats := range reflect.ValueOf((*source).Sample()).Fields() {
		if stats.Kind() != reflect.Slice {
			s.collectStruct(ch, stats, seen)
			continue
		}
		for i := range stats.Len() {
			s.collectStruct(ch, stats.Index(i), seen)
		}
	}
}

// collectStruct sends a metric for each field of a struct. It skips samples that are already in
// seen, because a duplicate would fail the whole scrape. Duplicates occur, for example, when two
// nodes have the same name.
func (s *statsCollector) collectStruct(ch chan<- prometheus.Metric, stats reflect.Value, seen map[string]bool) {
	var labels []string
	for f, v := range stats.Fields() {
		name, ok := f.Tag.Lookup("metric")
		if !ok {
			labels = append(labels, v.String())
			continue
		}
		kind := prometheus.GaugeValue
		if strings.HasSuffix(name, "_total") {
			kind = prometheus.CounterValue
		}
		if key := name + " " + strings.Join(labels, " "); !seen[key] {
			seen[key] = true
			ch <- prometheus.MustNewConstMetric(s.descs[name], kind, metricValue(v), labels...)
		}
	}
}

// metricValue converts a field to a metric value.
func metricValue(v reflect.Value) float64 {
	switch {
	case v.Type() == reflect.TypeFor[time.Duration]():
		return time.Duration(v.Int()).Seconds()
	case v.Kind() == reflect.Bool && v.Bool():
		return 1
	case v.Kind() == reflect.Bool:
		return 0
	case v.CanInt():
		return float64(v.Int())
	case v.CanUint():
		return float64(v.Uint())
	}
	return v.Float()
}
