package node

import (
	"fmt"

	"github.com/starling-db/starling/node/admission"
	"github.com/starling-db/starling/node/telemetry/tracing"
)

// openTracing creates the trace exporter if a collector is configured.
func (n *Node) openTracing() error {
	addr, tls, err := n.cfg.TraceAddr()
	if err != nil || addr == "" {
		return err
	}
	n.traceExporter, err = tracing.New(tracing.Options{
		Addr: addr, TLS: tls, SampleRatio: n.cfg.TraceSample, Cluster: n.cfg.Cluster, Node: n.cfg.Name,
		Version: Version, Log: n.log,
	})
	if err != nil {
		return fmt.Errorf("failed to set up trace export: %w; check --trace-endpoint", err)
	}
	return nil
}

func (n *Node) closeTracing() error {
	if n.traceExporter == nil {
		return nil
	}
	return n.traceExporter.Close()
}

// requestReportOptions returns where the admission gate reports slow requests and traced requests.
func (n *Node) requestReportOptions() admission.ReportOptions {
	t := admission.ReportOptions{SlowThreshold: n.cfg.SlowRequest, SlowLog: n.slowLog}
	if n.traceExporter != nil {
		t.Tracer = n.traceExporter
	}
	return t
}
