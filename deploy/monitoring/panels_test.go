package monitoring_test

// panel is a dashboard chart. Each query yields one or more series.
type panel struct {
	row, title string // an empty row continues the previous panel's row
	unit       string // a Grafana unit ID
	lines      []line
}

type line struct{ query, legend string }

// of restricts metric to the nodes selected by the dashboard variables, and adds the node name as a
// label.
func of(metric string) string {
	return metric + ` * on (job, instance) group_left (name) starling_node_info{cluster="$cluster",zone=~"$zone",name=~"$node"}`
}

func rate(metric string) string { return of("rate(" + metric + "[$__rate_interval])") }

func sum(query string) string { return "sum(" + query + ")" }

func each(query string) []line { return []line{{query, "{{name}}"}} }

func one(query, legend string) []line { return []line{{query, legend}} }

func quantile(q string) string {
	return `histogram_quantile(` + q + `, sum by (le, verb) (` + rate(`starling_request_duration_seconds_bucket{verb=~"get|put|delete"}`) + `))`
}

var panels = []panel{
	{"Requests", "Request rate", "reqps", one("sum by (verb) ("+rate(`starling_requests_total{verb!="digest"}`)+")", "{{verb}}")},
	{"", "Error rate", "percentunit", one(
		"1 - "+sum(rate(`starling_requests_total{result="ok"}`))+" / "+sum(rate("starling_requests_total")), "all")},
	{"", "Latency (p99)", "s", one(quantile("0.99"), "{{verb}}")},
	{"", "Latency (p50)", "s", one(quantile("0.5"), "{{verb}}")},
	{"", "Requests in flight", "short", each(of("starling_requests_in_flight"))},
	{"", "Rejected requests", "reqps", []line{
		{sum(rate("starling_requests_shed_total")), "load shedding"}, {sum(rate("starling_requests_refused_total")), "unauthorized"},
	}},

	{"Replicas", "Pending hints", "short", one(sum(of("starling_hints"))+" or vector(0)", "all")},
	{"", "Age of oldest hint", "s", one("max("+of("starling_hint_oldest_seconds")+") or vector(0)", "all")},
	{"", "Repair lag", "s", each(of("starling_watermark_oldest_seconds"))},
	{"", "Repaired items", "cps", []line{
		{sum(rate("starling_repair_items_fetched_total")), "anti-entropy"}, {sum(rate("starling_read_repairs_total")) + " or vector(0)", "read repair"},
	}},
	{"", "Corrupt items awaiting repair", "short", each(of("starling_scrub_waiting"))},
	{"", "Hedged reads and fallback writes", "reqps", []line{
		{sum(rate("starling_hedged_reads_total")), "hedged reads"}, {sum(rate("starling_stand_ins_total")), "fallback writes"},
	}},

	{"Ring", "Ready nodes", "short", one(sum(of("starling_ready")), "ready")},
	{"", "Peers by state", "short", one("max by (state) ("+of("starling_peers")+")", "{{state}}")},
	{"", "Rebalance data remaining", "bytes", each(of("starling_transfer_bytes_left"))},
	{"", "Rebalance throughput", "Bps", each(rate("starling_transfer_bytes_total"))},

	{"Disks", "Disk space used", "bytes", each(of("starling_storage_disk_bytes"))},
	{"", "Disk space free", "bytes", each(of("starling_disk_free_bytes"))},
	{"", "Disk write throughput", "Bps", []line{
		{sum(rate("starling_storage_wal_written_bytes_total")), "write-ahead log"}, {sum(rate("starling_storage_flush_written_bytes_total")), "flushes"},
		{sum(rate("starling_storage_compaction_written_bytes_total")), "compactions"},
	}},
	{"", "Average fsync latency", "s", each(of("(rate(starling_storage_fsync_seconds_total[$__rate_interval]) / rate(starling_storage_fsyncs_total[$__rate_interval]))"))},
	{"", "L0 files awaiting compaction", "short", each(of("starling_storage_l0_files"))},
	{"", "Item cache hit ratio", "percentunit", one(
		sum(rate("starling_storage_item_cache_hits_total"))+" / ("+
			sum(rate("starling_storage_item_cache_hits_total"))+" + "+sum(rate("starling_storage_item_cache_misses_total"))+")", "all")},

	{"Backups", "Archive lag (potential data loss)", "s", each(of("starling_archive_loss_seconds"))},
	{"", "Archive spool size", "bytes", each(of("starling_archive_spool_bytes"))},
	{"", "Time since last drill", "s", one("max("+of("starling_drill_age_seconds")+")", "age")},

	{"Nodes", "CPU usage (cores)", "short", each(rate("process_cpu_seconds_total"))},
	{"", "Resident memory", "bytes", each(of("process_resident_memory_bytes"))},
	{"", "Open files", "short", each(of("process_open_fds"))},
	{"", "Hybrid clock offset from system clock", "s", each(of("starling_clock_ahead_seconds"))},
	{"", "Process stalls", "short", each(of("increase(starling_stalls_total[$__rate_interval])"))},
	{"", "Time until certificate expiry", "s", each(of("starling_certificate_expires_seconds"))},
}
