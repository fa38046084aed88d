//go:build unix

package monitoring_test

import (
	"cmp"
	"fmt"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/test/long"
)

// lifeCycle describes an alert's input series in three phases of equal length: healthy, faulty and
// recovered. The alert must be silent throughout the first phase, fire at the end of the second,
// and be resolved at the end of the third.
type lifeCycle struct {
	alert       string
	step        time.Duration // the time between samples
	phaseLength int           // the number of samples in each phase
	signals     []signal
}

// signal is one input series of an alert. Each phase repeats its pattern; recovered defaults to
// healthy. For a counter, the pattern values are increments, and an absent sample resets the
// counter as a restart does.
type signal struct {
	series                     string
	healthy, faulty, recovered pattern
}

type pattern = []float64

// noReserve is the disk reserve of a node that accepts writes until its disk is empty.
var noReserve = signal{"starling_disk_reserve_bytes", patternOf(0), patternOf(0), nil}

func patternOf(values ...float64) pattern { return values }

// ramp returns n values that start at first and change by step.
func ramp(first, step float64, n int) (p pattern) {
	for i := range n {
		p = append(p, first+step*float64(i))
	}
	return p
}

func constant(value float64, n int) pattern { return ramp(value, 0, n) }

func concat(patterns ...pattern) pattern { return slices.Concat(patterns...) }

// sawtooth returns seven ramps of 18 values. Each ramp starts drift above the previous one.
func sawtooth(first, step, drift float64) (p pattern) {
	for _, start := range ramp(first, drift, 7) {
		p = append(p, ramp(start, step, 18)...)
	}
	return p
}

// withRestarts returns the pattern of a node that is down for two samples in every twenty.
func withRestarts(value float64) pattern { return concat(constant(value, 18), constant(absent, 2)) }

// singleSignal returns one signal that returns to its healthy pattern after the fault.
func singleSignal(series string, healthy, faulty pattern) []signal {
	return []signal{{series, healthy, faulty, nil}}
}

const (
	minute, hour = time.Minute, time.Hour
	days         = 86400.0 // in seconds
	gib          = 1 << 30
)

// renewedCertLifetime is the remaining lifetime of an automatically renewed certificate, sampled every 12
// hours. Nodes renew with 30 days left, which package certs tests.
var renewedCertLifetime = ramp(90*days, -days/2, 121)

var lifeCycles = []lifeCycle{
	{"StarlingRequestsFail", minute, 20, []signal{
		{`starling_requests_total{verb="get",result="ok"}`, withRestarts(980), patternOf(980), nil},
		{`starling_requests_total{verb="get",result="UNKNOWN_BUCKET"}`, patternOf(200), patternOf(200), nil},
		{`starling_requests_total{verb="digest",result="ok"}`, patternOf(9000), patternOf(9000), nil},
		{`starling_requests_total{verb="put",result="QUORUM_NOT_REACHED"}`,
			patternOf(absent, 5, 0), patternOf(20), patternOf(0)},
	}},
	{"StarlingRequestsSlow", minute, 30, []signal{
		{`starling_request_duration_seconds_bucket{verb="get",le="0.5"}`,
			concat(constant(100, 20), patternOf(90)), patternOf(90), patternOf(100)},
		{`starling_request_duration_seconds_bucket{verb="get",le="1"}`, patternOf(100), patternOf(100), nil},
		{`starling_request_duration_seconds_bucket{verb="get",le="+Inf"}`, patternOf(100), patternOf(100), nil},
		{`starling_request_duration_seconds_bucket{verb="watch",le="0.5"}`, patternOf(0), patternOf(0), nil},
		{`starling_request_duration_seconds_bucket{verb="watch",le="+Inf"}`, patternOf(100), patternOf(100), nil},
	}},
	{"StarlingRequestsShed", minute, 30,
		singleSignal("starling_requests_shed_total", concat(constant(0, 11), patternOf(50)), patternOf(1))},
	{"StarlingCallsRefused", minute, 30,
		singleSignal("starling_requests_refused_total", withRestarts(30), patternOf(120))},
	{"StarlingClusterDown", minute, 20, singleSignal("up", patternOf(1, 1, 0, 0, 1), patternOf(0))},
	{"StarlingClusterDown", minute, 20, []signal{ // pods get new addresses; later, all targets vanish
		{`up{instance="a"}`, concat(constant(1, 5), constant(absent, 15)), patternOf(absent), patternOf(absent)},
		{`up{instance="b"}`, concat(constant(absent, 7), constant(1, 13)), patternOf(absent), patternOf(1)},
	}},
	{"StarlingClusterDown", 10 * minute, 60, singleSignal("up", patternOf(1), patternOf(absent))}, // for ten hours
	{"StarlingNodesDown", minute, 20, []signal{ // a rolling restart
		{`up{instance="a"}`, patternOf(0, 0, 0, 1, 1, 1, 1), patternOf(0), nil},
		{`up{instance="b"}`, patternOf(1, 1, 1, 0, 0, 0, 1), patternOf(0), nil},
	}},
	{"StarlingNodesDown", minute, 20, []signal{ // b is isolated; later, service discovery drops two nodes
		{`starling_peers{instance="a",state="dead"}`, patternOf(1), patternOf(1), patternOf(0)},
		{`starling_peers{instance="a",state="left"}`, patternOf(0), patternOf(1), nil},
		{`starling_peers{instance="b",state="dead"}`, patternOf(4), patternOf(absent), patternOf(0)},
	}},
	{"StarlingNodeDown", minute, 20, singleSignal("up", patternOf(1, 1, 0, 0, 0, 1), patternOf(0))},
	{"StarlingMemberDead", minute, 20,
		singleSignal(`starling_peers{state="dead"}`, patternOf(0, 1, 1, 1, 0), patternOf(1))},
	{"StarlingMemberDead", minute, 20,
		singleSignal(`starling_peers{state="left"}`, patternOf(0, 1, 1, 1, 0), patternOf(1))},
	{"StarlingNotReady", minute, 20, singleSignal("starling_ready", patternOf(absent, 0, 0, 1, 1), patternOf(0))},
	{"StarlingNotReady", minute, 20, []signal{ // a spare, and a member that has lost its data
		{"starling_ready", patternOf(0), patternOf(0), nil},
		{"starling_spare", patternOf(1), patternOf(0), nil},
	}},
	{"StarlingClocksDiffer", minute, 20, []signal{
		{`starling_clock_refusals_total{source="peer"}`, patternOf(absent), patternOf(1), patternOf(0)},
	}},
	{"StarlingClocksDiffer", minute, 20,
		singleSignal("starling_clock_ahead_seconds", patternOf(0, 0.1, 0.3), patternOf(0.4))},
	{"StarlingPeersRejected", minute, 20, []signal{
		{"starling_peer_hellos_refused_total", patternOf(0), patternOf(1), patternOf(0)},
	}},
	{"StarlingVersionsDiffer", hour, 30, []signal{ // the first upgrade takes eight hours
		{`starling_build_info{instance="a",version="1"}`,
			concat(constant(1, 10), constant(absent, 20)), patternOf(absent), patternOf(absent)},
		{`starling_build_info{instance="a",version="2"}`,
			concat(constant(absent, 10), constant(1, 20)), patternOf(absent), patternOf(absent)},
		{`starling_build_info{instance="a",version="3"}`, patternOf(absent), patternOf(1), patternOf(1)},
		{`starling_build_info{instance="b",version="1"}`,
			concat(constant(1, 18), constant(absent, 12)), patternOf(absent), patternOf(absent)},
		{`starling_build_info{instance="b",version="2"}`,
			concat(constant(absent, 18), constant(1, 12)), patternOf(1), patternOf(absent)},
		{`starling_build_info{instance="b",version="3"}`, patternOf(absent), patternOf(absent), patternOf(1)},
	}},
	{"StarlingDiskFull", minute, 20, singleSignal("starling_disk_full", withRestarts(0), patternOf(1))},
	{"StarlingDiskFullSoon", 5 * minute, 120, []signal{noReserve, { // an import fills a fifth of a new disk in half an hour
		"starling_disk_free_bytes", concat(ramp(1000, -33, 6), ramp(800, -0.01, 114)),
		ramp(798, -3, 120), patternOf(2000),
	}}},
	{"StarlingDiskFullSoon", 5 * minute, 120, []signal{noReserve, { // an import on an idle disk; later, a burst every 150 minutes
		"starling_disk_free_bytes", concat(constant(1200, 30), ramp(1200, -33, 6), constant(1000, 84)),
		concat(constant(880, 30), constant(760, 30), constant(640, 30), constant(520, 30)), patternOf(2000),
	}}},
	{"StarlingDiskFullSoon", 5 * minute, 120, []signal{noReserve, { // compactions reclaim all growth; later, only part of it
		"starling_disk_free_bytes", sawtooth(1000, -4, 0), sawtooth(1000, -10, -60), patternOf(2000),
	}}},
	// Free space starts falling fast enough to run out in 100 minutes.
	{"StarlingDiskFullSoon", 5 * minute, 120, []signal{noReserve, {
		"starling_disk_free_bytes", patternOf(1000), concat(constant(1000, 108), ramp(1000, -50, 12)), patternOf(2000),
	}}},
	{"StarlingDiskFullSoon", 5 * minute, 120, []signal{ // the reserve is reached long before the disk is empty
		{"starling_disk_free_bytes", patternOf(1000), ramp(1000, -1, 120), patternOf(2000)},
		{"starling_disk_reserve_bytes", patternOf(800), patternOf(800), nil},
	}},
	{"StarlingStorageFailed", minute, 20, []signal{ // the node is never scraped while its storage has failed
		{
			`starling_storage_failure_age_seconds{instance="b",member="a"}`,
			patternOf(absent), concat(constant(absent, 15), ramp(20, 60, 5)), ramp(320, 60, 20),
		},
	}},
	{"StarlingDiskStalled", minute, 20,
		singleSignal("starling_disk_stall_seconds", patternOf(absent, 0, 2, 12, 0), patternOf(45))},
	{"StarlingDiskSlow", minute, 30, []signal{ // the node is idle at times
		{"starling_storage_fsync_seconds_total", concat(constant(0, 10), constant(6, 10)), patternOf(60), nil},
		{"starling_storage_fsyncs_total", concat(constant(0, 10), constant(600, 10)), patternOf(600), nil},
	}},
	{"StarlingCompactionLate", minute, 30,
		singleSignal("starling_storage_l0_files", concat(ramp(40, -5, 8), patternOf(0)), patternOf(40))},
	{"StarlingRecordsDamaged", hour, 30,
		singleSignal("starling_scrub_damaged_total", withRestarts(0), concat(constant(0, 29), patternOf(1)))},
	{"StarlingRecordsDamaged", hour, 30, []signal{ // a new process finds the record before its first scrape
		{"starling_scrub_damaged_total", patternOf(absent), concat(constant(absent, 29), patternOf(1)), patternOf(0)},
		{"process_start_time_seconds", patternOf(absent),
			concat(constant(absent, 29), patternOf(59*3600)), patternOf(59 * 3600)},
	}},
	{"StarlingDamageStays", 5 * minute, 40,
		singleSignal("starling_scrub_waiting", concat(constant(1, 6), constant(0, 14)), patternOf(1))},
	{"StarlingPartitionsUnavailable", minute, 20, []signal{ // b is isolated throughout
		{`starling_partitions_unavailable{instance="a"}`, patternOf(0, 0, 9, 9), patternOf(9), patternOf(0)},
		{`starling_partitions_unavailable{instance="b"}`, patternOf(256), patternOf(256), nil},
	}},
	{"StarlingPartitionsUnderReplicated", minute, 70, []signal{ // a rolling restart; later, only b knows that it rebuilds
		{`starling_partitions_under_replicated{instance="a"}`, concat(constant(150, 40), constant(0, 30)), patternOf(0), patternOf(0)},
		{`starling_partitions_under_replicated{instance="b"}`, patternOf(0), patternOf(150), nil},
	}},
	{"StarlingHintsOld", minute, 70, []signal{{ // the target is down for ten minutes at a time
		`starling_hint_oldest_seconds{target="b"}`, concat(ramp(0, 60, 10), constant(absent, 4)), ramp(0, 60, 70), nil,
	}}},
	{"StarlingHintsMany", minute, 20, []signal{
		{`starling_hint_bytes{target="b"}`, patternOf(1e6, gib, absent), ramp(0, gib/5, 20), nil},
	}},
	{"StarlingHintsStuck", minute, 40,
		singleSignal("starling_hint_failures_total", concat(patternOf(0, 9, 9), constant(0, 17)), patternOf(6))},
	{"StarlingHintsStuck", minute, 40, singleSignal("starling_hints_corrupt", withRestarts(0), patternOf(1))},
	{"StarlingTransactionsStuck", minute, 40,
		singleSignal("starling_transaction_stuck_locks", patternOf(0, 2, 2), patternOf(1))},
	{"StarlingTransactionsStuck", minute, 40,
		singleSignal("starling_transaction_stuck_records", patternOf(0, 2, 2), patternOf(1))},
	{"StarlingReplicasNotCompared", hour, 60, []signal{{ // repair runs only in a nightly window
		"starling_watermark_oldest_seconds", concat(ramp(600, 3600, 16), constant(600, 8)), ramp(600, 3600, 60), nil,
	}}},
	{"StarlingMoveStands", minute, 120, []signal{ // a healthy rebalance streams for 100 minutes
		{"starling_ring_moving", concat(constant(1, 100), constant(0, 20)), patternOf(1), patternOf(0)},
		{"starling_transfer_bytes_total", concat(constant(9, 100), constant(0, 20)), patternOf(0), patternOf(0)},
	}},
	{"StarlingMoveStands", minute, 120, []signal{ // a new node pauses briefly; later, it stalls after the commit
		{"starling_ring_moving", concat(constant(1, 30), constant(0, 90)), patternOf(0), patternOf(0)},
		{"starling_transfer_ranges_missing", concat(constant(5, 30), constant(0, 90)), patternOf(5), patternOf(0)},
		{"starling_transfer_bytes_total",
			concat(constant(0, 25), constant(9, 5), constant(0, 90)), patternOf(0), patternOf(0)},
	}},
	{"StarlingRebalanceBlocked", minute, 20, []signal{
		{`starling_rebalance_blocked{reason="disk_space"}`, patternOf(1), patternOf(1), patternOf(0)},
		{`starling_self_healing_blocked{reason="disk_space"}`, patternOf(1), patternOf(0), patternOf(0)},
	}},
	{"StarlingSelfHealingBlocked", minute, 20, singleSignal(`starling_self_healing_blocked{reason="unstable"}`,
		concat(constant(1, 4), constant(0, 16)), patternOf(1, 1, 0))},
	{"StarlingSelfHealingActed", minute, 20, []signal{
		{`starling_self_healing_actions{action="add"}`, patternOf(1), patternOf(1), nil},
		{`starling_self_healing_actions{action="remove"}`, withRestarts(0), patternOf(1), nil},
	}},
	certificateCycle("StarlingCertificateExpiresSoon"), caCycle("StarlingCertificateExpiresSoon"),
	certificateCycle("StarlingCertificateExpires"), caCycle("StarlingCertificateExpires"),
	{"StarlingClientCredentialExpires", minute, 20, []signal{ // the application does not use node b
		{"starling_client_credential_expires_seconds", patternOf(0), ramp(14*days, -60, 20), nil},
		{`starling_client_credential_expires_seconds{instance="b"}`, patternOf(0), patternOf(0), nil},
	}},
	{"StarlingAuditDropped", minute, 20, singleSignal("starling_audit_dropped_total", withRestarts(0), patternOf(1))},
	{"StarlingBucketNearQuota", minute, 20,
		singleSignal(`starling_bucket_quota_used_ratio{bucket="b"}`, patternOf(absent, 0.8, 0.95, 0.8), ramp(0.8, 0.02, 20))},
	{"StarlingUserAtQuota", minute, 40, singleSignal(`starling_user_quota_used_ratio{user="u",limit="requests"}`,
		concat(constant(1, 10), constant(0.3, 10)), patternOf(1, 1, 0.85))}, // bursts; later, constant load
	{"StarlingReplicationLagHigh", minute, 20, []signal{ // a restart raises the lag briefly
		{`starling_bucket_replication_lag_seconds{source="eu",bucket="b"}`, patternOf(2, 62, 122, 2), ramp(2, 60, 20), nil},
		{`starling_bucket_replication_rpo_seconds{source="eu",bucket="b"}`, patternOf(30), patternOf(30), nil},
	}},
	{"StarlingRPOMissed", minute, 20, singleSignal("starling_buckets_rpo_missed", patternOf(0, 1, 1, 0), patternOf(1))},
	{"StarlingArchiveLate", minute, 20,
		singleSignal("starling_archive_loss_seconds", patternOf(0, 2, 45, 4), ramp(2, 60, 20))},
	{"StarlingArchiveUnrestorable", minute, 20,
		singleSignal("starling_archive_unrestorable", withRestarts(0), patternOf(1))},
	{"StarlingArchiveUnrestorable", minute, 80, []signal{
		{"starling_archive_check_failed", concat(constant(0, 20), constant(1, 15), constant(0, 45)), patternOf(1), nil},
	}},
	{"StarlingArchiveOutOfReach", minute, 30, []signal{ // an idle node has a single failure
		{"starling_archive_uploads_failed_total",
			concat(constant(1, 10), constant(0, 10), patternOf(1), constant(0, 9)), patternOf(6), nil},
		{"starling_archive_uploads_total", concat(constant(30, 10), constant(0, 20)), patternOf(0), nil},
	}},
	{"StarlingSpoolFills", minute, 20,
		singleSignal("starling_archive_spool_bytes", patternOf(0, 1e8), ramp(0, gib/4, 20))},
	{"StarlingBaseOld", 30 * minute, 110, []signal{{ // a new node takes over partitions
		"starling_archive_base_age_seconds", concat(patternOf(90*days), ramp(0, 1800, 49)), ramp(0, 1800, 110), nil,
	}}},
	{"StarlingRTOMissed", 5 * minute, 20, singleSignal("starling_buckets_rto_missed", withRestarts(0), patternOf(1))},
	{"StarlingDrillFailed", minute, 20, singleSignal("starling_drill_failed", withRestarts(0), patternOf(1))},
	{"StarlingDrillDue", 12 * hour, 70,
		singleSignal("starling_drill_age_seconds", ramp(0, days/2, 14), ramp(0, days/2, 70))},
}

// certificateCycle returns the life cycle of a certificate that stops being renewed. Node b does
// not use TLS.
func certificateCycle(alert string) lifeCycle {
	return lifeCycle{alert, 12 * hour, 179, []signal{
		{"starling_certificate_expires_seconds", renewedCertLifetime, ramp(90*days, -days/2, 179), nil},
		{"starling_ca_expires_seconds", patternOf(3000 * days), patternOf(3000 * days), nil},
		{`starling_certificate_expires_seconds{instance="b"}`, patternOf(0), patternOf(0), nil},
		{`starling_ca_expires_seconds{instance="b"}`, patternOf(0), patternOf(0), nil},
	}}
}

// caCycle returns the life cycle of a CA that nears expiry while an external tool keeps renewing
// the node certificates.
func caCycle(alert string) lifeCycle {
	return lifeCycle{alert, 12 * hour, 179, []signal{
		{"starling_certificate_expires_seconds", renewedCertLifetime, renewedCertLifetime, nil},
		{"starling_ca_expires_seconds",
			ramp(180*days, -days/2, 179), ramp(90*days, -days/2, 179), patternOf(3000 * days)},
	}}
}

// samples returns the signal's full series name and its values in all three phases.
func (s signal) samples(length int) (series string, values []float64) {
	name, labels, _ := strings.Cut(strings.TrimSuffix(s.series, "}"), "{")
	if !strings.Contains(labels, "instance=") {
		labels = `instance="a",` + labels
	}
	if s.recovered == nil {
		s.recovered = s.healthy
	}
	isCounter, total := strings.HasSuffix(name, "_total") || strings.HasSuffix(name, "_bucket"), 0.0
	for _, p := range []pattern{s.healthy, s.faulty, s.recovered} {
		for i := range length {
			v := p[i%len(p)]
			if math.IsNaN(v) {
				total = 0
			} else if isCounter {
				total += v
				v = total
			}
			values = append(values, v)
		}
	}
	return name + `{job="starling",` + labels + "}", values
}

// TestAlertsFire evaluates each alert over the life cycles of its input series.
func TestAlertsFire(t *testing.T) {
	long.Test(t)
	var replays []*replay
	for i, c := range lifeCycles {
		r := &replay{name: fmt.Sprint(c.alert, "-", i), alert: c.alert, step: c.step, samples: map[string][]float64{}}
		for _, s := range c.signals {
			series, values := s.samples(c.phaseLength)
			r.samples[series] = values
		}
		r.expectFiring(0, c.phaseLength-1)
		r.expectFiring(2*c.phaseLength-1, 2*c.phaseLength-1, c.alert)
		r.expectFiring(3*c.phaseLength-1, 3*c.phaseLength-1)
		replays = append(replays, r)
	}
	runReplays(t, replays...)
}

// TestNodeDownAlertsSelectJobs checks that the alerts on failed scrapes cover the jobs of the Helm
// chart, keep clusters apart, notice a cluster that vanishes, and ignore other jobs.
func TestNodeDownAlertsSelectJobs(t *testing.T) {
	long.Test(t)
	down := slices.Repeat(patternOf(0), 10)
	runReplays(t, &replay{
		name: "jobs", step: minute,
		samples: map[string][]float64{
			`up{job="starling/prod/db",instance="a"}`: down,
			`up{job="starling/prod/db",instance="b"}`: down,
			`up{job="starling/test/db",instance="c"}`: down,
			`up{job="starling-proxy",instance="d"}`:   down,
			`up{job="starling/test/db",instance="e"}`: constant(1, 10),
			`up{job="starling/gone/db",instance="f"}`: patternOf(1, 1, absent),
		},
		expectations: []string{`  - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
    eval_time: 9m
    exp_samples:
    - {labels: '{alertname="StarlingClusterDown",job="starling/prod/db"}', value: 1}
    - {labels: '{alertname="StarlingClusterDown",job="starling/gone/db"}', value: 1}
    - {labels: '{alertname="StarlingNodesDown",job="starling/prod/db"}', value: 1}
    - {labels: '{alertname="StarlingNodeDown",job="starling/prod/db"}', value: 2}
    - {labels: '{alertname="StarlingNodeDown",job="starling/test/db"}', value: 1}
`},
	})
}

var metricNameRE = regexp.MustCompile(`starling_\w+`)

// TestLifeCyclesAreComplete checks every metric that an alert rule uses. Nodes must export the
// metric, and at least one of that alert's test cases (in the lifeCycles table) must supply it.
func TestLifeCyclesAreComplete(t *testing.T) {
	exported, err := os.ReadFile("../../docs/reference/metrics.md") // generated from the registry
	if err != nil {
		t.Fatal(err)
	}
	tested := map[string][]string{}
	for _, c := range lifeCycles {
		for _, s := range c.signals {
			tested[c.alert] = append(tested[c.alert], cmp.Or(metricNameRE.FindString(s.series), s.series))
		}
	}
	for _, r := range loadAlertRules(t).Groups[0].Rules {
		if len(tested[r.Alert]) == 0 {
			t.Errorf("%s has no life cycle", r.Alert)
		}
		for _, name := range metricNameRE.FindAllString(r.Expr, -1) {
			if !strings.Contains(string(exported), "`"+strings.TrimSuffix(name, "_bucket")+"`") {
				t.Errorf("%s uses %s, which nodes do not export", r.Alert, name)
			}
			if !slices.Contains(tested[r.Alert], name) {
				t.Errorf("no life cycle of %s includes %s", r.Alert, name)
			}
		}
	}
}

// TestDiskAlertNamesBuckets checks the alert's description, which queries the sizes of the node's buckets.
func TestDiskAlertNamesBuckets(t *testing.T) {
	long.Test(t)
	rules, err := filepath.Abs(alertsFile)
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(t.TempDir(), "test.yaml")
	err = os.WriteFile(path, fmt.Appendf(nil, `rule_files: [%q]
tests:
- interval: 1m
  input_series:
  - {series: 'starling_disk_free_bytes{job="j",instance="a"}', values: 1000-20x20}
  - {series: 'starling_disk_reserve_bytes{job="j",instance="a"}', values: 0+0x20}
  - {series: 'starling_bucket_bytes{job="j",instance="a",bucket="events"}', values: 0+1024x20}
  - {series: 'starling_bucket_bytes{job="j",instance="a",bucket="constant"}', values: 900000+0x20}
  - {series: 'starling_bucket_bytes{job="j",instance="b",bucket="elsewhere"}', values: 0+9000x20}
  alert_rule_test:
  - eval_time: 20m
    alertname: StarlingDiskFullSoon
    exp_alerts:
    - exp_labels: {job: j, instance: a, severity: ticket}
      exp_annotations:
        summary: The disk of node a is projected to fill within a day
        description: 'Buckets that grew the most in six hours: events (20kiB)'
        runbook_url: https://github.com/starling-db/starling/blob/main/docs/operate/alerts.md#starlingdiskfullsoon
`, rules), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	out, err := exec.CommandContext(t.Context(), prometheusTools(t).promtool, "test", "rules", path).CombinedOutput()
	if err != nil {
		t.Errorf("promtool: %v:\n%s", err, out)
	}
}
