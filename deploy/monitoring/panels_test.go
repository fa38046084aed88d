package monitoring_test

// panel is a dashboard chart. Each query yields one or more series.
type panel struct {
	row, title string // an empty row continues the previous panel's row
	unit       string // a Grafana unit ID
	queries    []panelQuery
}

type panelQuery struct{ query, legend string }

// forSelectedNodes restricts metric to the nodes selected by the dashboard variables, and adds the node name as a
// label.
func forSelectedNodes(metric string) string {
	return metric + ` * on (job, instance) group_left (name) starling_node_info{cluster="$cluster",zone=~"$zone",name=~"$node"}`
}

func rate(metric string) string { return forSelectedNodes("rate(" + metric + "[$__rate_interval])") }

func sum(query string) string { return "sum(" + query + ")" }

func perNode(query string) []panelQuery { return []panelQuery{{query, "{{name}}"}} }

func singleQuery(query, legend string) []panelQuery { return []panelQuery{{query, legend}} }

// orZero draws a zero line if query has no series, so that an unused feature does not look like a broken panel.
func orZero(query string) string { return query + " or on () vector(0)" }

// busiest charts the ten values of label for which a counter grows fastest.
func busiest(label, counter string) []panelQuery {
	return singleQuery(orZero("topk(10, sum by ("+label+") ("+rate(counter)+"))"), "{{"+label+"}}")
}

func latencyQuantile(q string) string {
	return `histogram_quantile(` + q + `, sum by (le, verb) (` + rate(`starling_request_duration_seconds_bucket{verb=~"get|put|delete"}`) + `))`
}

var panels = []panel{
	{"Requests", "Request rate", "reqps",
		singleQuery("sum by (verb) ("+rate(`starling_requests_total{verb!="digest"}`)+")", "{{verb}}")},
	{"", "Error rate", "percentunit", singleQuery(
		"1 - "+sum(rate(`starling_requests_total{result=~"ok|CANCELED"}`))+" / "+sum(rate("starling_requests_total")), "all")},
	{"", "Latency (p99)", "s", singleQuery(latencyQuantile("0.99"), "{{verb}}")},
	{"", "Latency (p50)", "s", singleQuery(latencyQuantile("0.5"), "{{verb}}")},
	{"", "Requests in flight", "short", perNode(forSelectedNodes("starling_requests_in_flight"))},
	{"", "Rejected requests", "reqps", []panelQuery{
		{sum(rate("starling_requests_shed_total")), "load shedding"}, {sum(rate("starling_requests_refused_total")), "unauthorized"},
	}},

	{"Buckets and users", "Busiest buckets by requests", "reqps", busiest("bucket", "starling_bucket_requests_total")},
	{"", "Busiest buckets by bytes", "Bps", busiest("bucket", "starling_bucket_request_bytes_total")},
	{"", "Busiest users by requests", "reqps", busiest("user", "starling_user_requests_total")},
	{"", "Busiest users by bytes", "Bps", busiest("user", "starling_user_request_bytes_total")},
	{"", "Reads that return siblings", "reqps", busiest("bucket", "starling_sibling_reads_total")},

	{"Replicas", "Pending hints", "short", singleQuery(sum(forSelectedNodes("starling_hints"))+" or vector(0)", "all")},
	{"", "Age of oldest hint", "s",
		singleQuery("max("+forSelectedNodes("starling_hint_oldest_seconds")+") or vector(0)", "all")},
	{"", "Repair lag", "s", perNode(forSelectedNodes("starling_watermark_oldest_seconds"))},
	{"", "Repaired items", "cps", []panelQuery{
		{sum(rate("starling_repair_items_fetched_total")), "anti-entropy"}, {sum(rate("starling_read_repairs_total")) + " or vector(0)", "read repair"},
	}},
	{"", "Corrupt items awaiting repair", "short", perNode(forSelectedNodes("starling_scrub_waiting"))},
	{"", "Hedged reads and fallback writes", "reqps", []panelQuery{
		{sum(rate("starling_hedged_reads_total")), "hedged reads"}, {sum(rate("starling_stand_ins_total")), "fallback writes"},
	}},

	{"Ring", "Ready nodes", "short", singleQuery(sum(forSelectedNodes("starling_ready")), "ready")},
	{"", "Partitions that lack replicas", "short", []panelQuery{
		{"max(" + forSelectedNodes("starling_partitions_under_replicated") + ")", "under-replicated"},
		{"max(" + forSelectedNodes("starling_partitions_unavailable") + ")", "unavailable"},
	}},
	{"", "Peers by state", "short",
		singleQuery("max by (state) ("+forSelectedNodes("starling_peers")+")", "{{state}}")},
	{"", "Rebalance data remaining", "bytes", perNode(forSelectedNodes("starling_transfer_bytes_left"))},
	{"", "Rebalance throughput", "Bps", perNode(rate("starling_transfer_bytes_total"))},

	{"Self-healing", "State of self-healing", "short",
		singleQuery(orZero("max by (state) ("+forSelectedNodes("starling_self_healing_state")+")"), "{{state}}")},
	{"", "Blocked, by reason", "short", []panelQuery{
		{orZero("max by (reason) (" + forSelectedNodes("starling_self_healing_blocked") + ") > 0"), "self-healing {{reason}}"},
		{orZero("max by (reason) (" + forSelectedNodes("starling_rebalance_blocked") + ") > 0"), "rebalance {{reason}}"},
	}},
	{"", "Automatic actions in 24 hours", "short",
		singleQuery("max by (action) ("+forSelectedNodes("starling_self_healing_actions")+")", "{{action}}")},

	{"Disks", "Disk space used", "bytes", perNode(forSelectedNodes("starling_storage_disk_bytes"))},
	{"", "Disk space free", "bytes", perNode(forSelectedNodes("starling_disk_free_bytes"))},
	{"", "Largest buckets, all replicas", "bytes",
		singleQuery("topk(10, sum by (bucket) ("+forSelectedNodes("starling_bucket_bytes")+"))", "{{bucket}}")},
	{"", "Disk write throughput", "Bps", []panelQuery{
		{sum(rate("starling_storage_wal_written_bytes_total")), "write-ahead log"}, {sum(rate("starling_storage_flush_written_bytes_total")), "flushes"},
		{sum(rate("starling_storage_compaction_written_bytes_total")), "compactions"},
	}},
	{"", "Average fsync latency", "s", perNode(forSelectedNodes("(rate(starling_storage_fsync_seconds_total[$__rate_interval]) / rate(starling_storage_fsyncs_total[$__rate_interval]))"))},
	{"", "L0 files awaiting compaction", "short", perNode(forSelectedNodes("starling_storage_l0_files"))},
	{"", "Item cache hit ratio", "percentunit", singleQuery(
		sum(rate("starling_storage_item_cache_hits_total"))+" / ("+
			sum(rate("starling_storage_item_cache_hits_total"))+" + "+sum(rate("starling_storage_item_cache_misses_total"))+")", "all")},

	{"Quotas", "Size quota used", "percentunit",
		singleQuery(orZero("topk(10, max by (bucket) ("+forSelectedNodes("starling_bucket_quota_used_ratio")+"))"), "{{bucket}}")},
	{"", "Size quotas", "bytes",
		singleQuery(orZero("topk(10, max by (bucket) ("+forSelectedNodes("starling_bucket_quota_bytes")+"))"), "{{bucket}}")},
	{"", "Rate quota used", "percentunit", singleQuery(
		orZero("topk(10, max by (user, limit) ("+forSelectedNodes("starling_user_quota_used_ratio")+"))"), "{{user}} {{limit}}")},

	{"Backups", "Archive lag (potential data loss)", "s", perNode(forSelectedNodes("starling_archive_loss_seconds"))},
	{"", "Archive spool size", "bytes", perNode(forSelectedNodes("starling_archive_spool_bytes"))},
	{"", "Time since last drill", "s", singleQuery("max("+forSelectedNodes("starling_drill_age_seconds")+")", "age")},

	{"Nodes", "CPU usage (cores)", "short", perNode(rate("process_cpu_seconds_total"))},
	{"", "Resident memory", "bytes", perNode(forSelectedNodes("process_resident_memory_bytes"))},
	{"", "Open files", "short", perNode(forSelectedNodes("process_open_fds"))},
	{"", "Hybrid clock offset from system clock", "s", perNode(forSelectedNodes("starling_clock_ahead_seconds"))},
	{"", "Process stalls", "short", perNode(forSelectedNodes("increase(starling_stalls_total[$__rate_interval])"))},
	{"", "Time until certificate expiry", "s", perNode(forSelectedNodes("starling_certificate_expires_seconds"))},
}
