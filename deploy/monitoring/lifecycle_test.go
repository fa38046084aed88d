//go:build unix

package monitoring_test

import (
	"cmp"
	"fmt"
	"math"
	"os"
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
	alert   string
	step    time.Duration // the time between samples
	length  int           // the number of samples in each phase
	signals []signal
}

// signal is one input series of an alert. Each phase repeats its pattern; recovered defaults to
// healthy. For a counter, the pattern values are increments, and an absent sample resets the
// counter as a restart does.
type signal struct {
	series                     string
	healthy, faulty, recovered pattern
}

type pattern = []float64

func is(values ...float64) pattern { return values }

// ramp returns n values that start at first and change by step.
func ramp(first, step float64, n int) (p pattern) {
	for i := range n {
		p = append(p, first+step*float64(i))
	}
	return p
}

func hold(value float64, n int) pattern { return ramp(value, 0, n) }

func then(patterns ...pattern) pattern { return slices.Concat(patterns...) }

// sawtooth returns seven ramps of 18 values. Each ramp starts drift above the previous one.
func sawtooth(first, step, drift float64) (p pattern) {
	for _, start := range ramp(first, drift, 7) {
		p = append(p, ramp(start, step, 18)...)
	}
	return p
}

// restarts returns the pattern of a node that is down for two samples in every twenty.
func restarts(value float64) pattern { return then(hold(value, 18), hold(absent, 2)) }

// single returns one signal that returns to its healthy pattern after the fault.
func single(series string, healthy, faulty pattern) []signal {
	return []signal{{series, healthy, faulty, nil}}
}

const (
	minute, hour = time.Minute, time.Hour
	days         = 86400.0 // in seconds
	gib          = 1 << 30
)

// renewals is the remaining lifetime of an automatically renewed certificate, sampled every 12
// hours. Nodes renew with 30 days left, which package certs tests.
var renewals = ramp(90*days, -days/2, 121)

var lifeCycles = []lifeCycle{
	{"StarlingRequestsFail", minute, 20, []signal{
		{`starling_requests_total{verb="get",result="ok"}`, restarts(980), is(980), nil},
		{`starling_requests_total{verb="get",result="NOT_FOUND"}`, is(200), is(200), nil},
		{`starling_requests_total{verb="digest",result="ok"}`, is(9000), is(9000), nil},
		{`starling_requests_total{verb="put",result="QUORUM_NOT_REACHED"}`, is(absent, 5, 0), is(20), is(0)},
	}},
	{"StarlingRequestsSlow", minute, 30, []signal{
		{`starling_request_duration_seconds_bucket{verb="get",le="0.5"}`, then(hold(100, 20), is(90)), is(90), is(100)},
		{`starling_request_duration_seconds_bucket{verb="get",le="1"}`, is(100), is(100), nil},
		{`starling_request_duration_seconds_bucket{verb="get",le="+Inf"}`, is(100), is(100), nil},
		{`starling_request_duration_seconds_bucket{verb="watch",le="0.5"}`, is(0), is(0), nil},
		{`starling_request_duration_seconds_bucket{verb="watch",le="+Inf"}`, is(100), is(100), nil},
	}},
	{"StarlingRequestsShed", minute, 30, single("starling_requests_shed_total", then(hold(0, 11), is(50)), is(1))},
	{"StarlingCallsRefused", minute, 30, single("starling_requests_refused_total", restarts(30), is(120))},
	{"StarlingNodesDown", minute, 20, []signal{ // a rolling restart
		{`up{instance="a"}`, is(0, 0, 0, 1, 1, 1, 1), is(0), nil},
		{`up{instance="b"}`, is(1, 1, 1, 0, 0, 0, 1), is(0), nil},
	}},
	{"StarlingNodesDown", minute, 20, []signal{ // b is isolated; later, service discovery drops two nodes
		{`starling_peers{instance="a",state="dead"}`, is(1), is(1), is(0)},
		{`starling_peers{instance="a",state="left"}`, is(0), is(1), nil},
		{`starling_peers{instance="b",state="dead"}`, is(4), is(absent), is(0)},
	}},
	{"StarlingNodeDown", minute, 20, single("up", is(1, 1, 0, 0, 0, 1), is(0))},
	{"StarlingMemberDead", minute, 20, single(`starling_peers{state="dead"}`, is(0, 1, 1, 1, 0), is(1))},
	{"StarlingMemberDead", minute, 20, single(`starling_peers{state="left"}`, is(0, 1, 1, 1, 0), is(1))},
	{"StarlingNotReady", minute, 20, single("starling_ready", is(absent, 0, 0, 1, 1), is(0))},
	{"StarlingClocksDiffer", minute, 20, []signal{
		{`starling_clock_refusals_total{source="peer"}`, is(absent), is(1), is(0)},
	}},
	{"StarlingClocksDiffer", minute, 20, single("starling_clock_ahead_seconds", is(0, 0.1, 0.3), is(0.4))},
	{"StarlingVersionsDiffer", hour, 30, []signal{ // the first upgrade takes eight hours
		{`starling_build_info{instance="a",version="1"}`, then(hold(1, 10), hold(absent, 20)), is(absent), is(absent)},
		{`starling_build_info{instance="a",version="2"}`, then(hold(absent, 10), hold(1, 20)), is(absent), is(absent)},
		{`starling_build_info{instance="a",version="3"}`, is(absent), is(1), is(1)},
		{`starling_build_info{instance="b",version="1"}`, then(hold(1, 18), hold(absent, 12)), is(absent), is(absent)},
		{`starling_build_info{instance="b",version="2"}`, then(hold(absent, 18), hold(1, 12)), is(1), is(absent)},
		{`starling_build_info{instance="b",version="3"}`, is(absent), is(absent), is(1)},
	}},
	{"StarlingDiskFull", minute, 20, single("starling_disk_full", restarts(0), is(1))},
	{"StarlingDiskFullSoon", 5 * minute, 120, []signal{{ // an import fills a fifth of a new disk in half an hour
		"starling_disk_free_bytes", then(ramp(1000, -33, 6), ramp(800, -0.01, 114)), ramp(798, -3, 120), is(2000),
	}}},
	{"StarlingDiskFullSoon", 5 * minute, 120, []signal{{ // an import on an idle disk; later, a burst every 150 minutes
		"starling_disk_free_bytes", then(hold(1200, 30), ramp(1200, -33, 6), hold(1000, 84)),
		then(hold(880, 30), hold(760, 30), hold(640, 30), hold(520, 30)), is(2000),
	}}},
	{"StarlingDiskFullSoon", 5 * minute, 120, []signal{{ // compactions reclaim all growth; later, only part of it
		"starling_disk_free_bytes", sawtooth(1000, -4, 0), sawtooth(1000, -10, -60), is(2000),
	}}},
	// Free space starts falling fast enough to run out in 100 minutes.
	{"StarlingDiskFullSoon", 5 * minute, 120, []signal{{
		"starling_disk_free_bytes", is(1000), then(hold(1000, 108), ramp(1000, -50, 12)), is(2000),
	}}},
	{"StarlingStorageFailed", minute, 20, []signal{ // the node is never scraped while its storage has failed
		{"starling_storage_failed", restarts(0), then(hold(0, 15), hold(absent, 5)), nil},
		{
			`starling_storage_failure_age_seconds{instance="b",member="a"}`,
			is(absent), then(hold(absent, 15), ramp(20, 60, 5)), ramp(320, 60, 20),
		},
	}},
	{"StarlingStorageFailed", minute, 20, []signal{ // an older release is scraped while it drains
		{"starling_storage_failed", restarts(0), then(hold(0, 15), is(1), hold(absent, 4)), nil},
	}},
	{"StarlingDiskSlow", minute, 30, []signal{ // the node is idle at times
		{"starling_storage_fsync_seconds_total", then(hold(0, 10), hold(6, 10)), is(60), nil},
		{"starling_storage_fsyncs_total", then(hold(0, 10), hold(600, 10)), is(600), nil},
	}},
	{"StarlingCompactionLate", minute, 30, single("starling_storage_l0_files", then(ramp(40, -5, 8), is(0)), is(40))},
	{"StarlingRecordsDamaged", hour, 30, single("starling_scrub_damaged_total", restarts(0), then(hold(0, 29), is(1)))},
	{"StarlingRecordsDamaged", hour, 30, []signal{ // a new process finds the record before its first scrape
		{"starling_scrub_damaged_total", is(absent), then(hold(absent, 29), is(1)), is(0)},
		{"process_start_time_seconds", is(absent), then(hold(absent, 29), is(59*3600)), is(59 * 3600)},
	}},
	{"StarlingDamageStays", 5 * minute, 40, single("starling_scrub_waiting", then(hold(1, 6), hold(0, 14)), is(1))},
	{"StarlingHintsOld", minute, 70, []signal{{ // the target is down for ten minutes at a time
		`starling_hint_oldest_seconds{target="b"}`, then(ramp(0, 60, 10), hold(absent, 4)), ramp(0, 60, 70), nil,
	}}},
	{"StarlingHintsMany", minute, 20, []signal{
		{`starling_hint_bytes{target="b"}`, is(1e6, gib, absent), ramp(0, gib/5, 20), nil},
	}},
	{"StarlingHintsStuck", minute, 40, single("starling_hint_failures_total", then(is(0, 9, 9), hold(0, 17)), is(6))},
	{"StarlingHintsStuck", minute, 40, single("starling_hints_corrupt", restarts(0), is(1))},
	{"StarlingTransactionsStuck", minute, 40, single("starling_transaction_stuck_locks", is(0, 2, 2), is(1))},
	{"StarlingTransactionsStuck", minute, 40, single("starling_transaction_stuck_records", is(0, 2, 2), is(1))},
	{"StarlingReplicasNotCompared", hour, 60, []signal{{ // repair runs only in a nightly window
		"starling_watermark_oldest_seconds", then(ramp(600, 3600, 16), hold(600, 8)), ramp(600, 3600, 60), nil,
	}}},
	{"StarlingMoveStands", minute, 120, []signal{ // a healthy rebalance streams for 100 minutes
		{"starling_ring_moving", then(hold(1, 100), hold(0, 20)), is(1), is(0)},
		{"starling_transfer_bytes_total", then(hold(9, 100), hold(0, 20)), is(0), is(0)},
	}},
	{"StarlingMoveStands", minute, 120, []signal{ // a new node pauses briefly; later, it stalls after the commit
		{"starling_ring_moving", then(hold(1, 30), hold(0, 90)), is(0), is(0)},
		{"starling_transfer_ranges_missing", then(hold(5, 30), hold(0, 90)), is(5), is(0)},
		{"starling_transfer_bytes_total", then(hold(0, 25), hold(9, 5), hold(0, 90)), is(0), is(0)},
	}},
	certificateCycle("StarlingCertificateExpiresSoon"), caCycle("StarlingCertificateExpiresSoon"),
	certificateCycle("StarlingCertificateExpires"), caCycle("StarlingCertificateExpires"),
	{"StarlingAuditDropped", minute, 20, single("starling_audit_dropped_total", restarts(0), is(1))},
	{"StarlingRPOMissed", minute, 20, single("starling_buckets_rpo_missed", is(0, 1, 1, 0), is(1))},
	{"StarlingArchiveLate", minute, 20, single("starling_archive_loss_seconds", is(0, 2, 45, 4), ramp(2, 60, 20))},
	{"StarlingArchiveUnrestorable", minute, 20, single("starling_archive_unrestorable", restarts(0), is(1))},
	{"StarlingArchiveUnrestorable", minute, 80, []signal{
		{"starling_archive_check_failed", then(hold(0, 20), hold(1, 15), hold(0, 45)), is(1), nil},
	}},
	{"StarlingArchiveOutOfReach", minute, 30, []signal{ // an idle node has a single failure
		{"starling_archive_uploads_failed_total", then(hold(1, 10), hold(0, 10), is(1), hold(0, 9)), is(6), nil},
		{"starling_archive_uploads_total", then(hold(30, 10), hold(0, 20)), is(0), nil},
	}},
	{"StarlingSpoolFills", minute, 20, single("starling_archive_spool_bytes", is(0, 1e8), ramp(0, gib/4, 20))},
	{"StarlingBaseOld", 30 * minute, 110, []signal{{ // a new node takes over partitions
		"starling_archive_base_age_seconds", then(is(90*days), ramp(0, 1800, 49)), ramp(0, 1800, 110), nil,
	}}},
	{"StarlingRTOMissed", 5 * minute, 20, single("starling_buckets_rto_missed", restarts(0), is(1))},
	{"StarlingDrillFailed", minute, 20, single("starling_drill_failed", restarts(0), is(1))},
	{"StarlingDrillDue", 12 * hour, 70, single("starling_drill_age_seconds", ramp(0, days/2, 14), ramp(0, days/2, 70))},
}

// certificateCycle returns the life cycle of a certificate that stops being renewed. Node b does
// not use TLS.
func certificateCycle(alert string) lifeCycle {
	return lifeCycle{alert, 12 * hour, 179, []signal{
		{"starling_certificate_expires_seconds", renewals, ramp(90*days, -days/2, 179), nil},
		{"starling_ca_expires_seconds", is(3000 * days), is(3000 * days), nil},
		{`starling_certificate_expires_seconds{instance="b"}`, is(0), is(0), nil},
		{`starling_ca_expires_seconds{instance="b"}`, is(0), is(0), nil},
	}}
}

// caCycle returns the life cycle of a CA that nears expiry while an external tool keeps renewing
// the node certificates.
func caCycle(alert string) lifeCycle {
	return lifeCycle{alert, 12 * hour, 179, []signal{
		{"starling_certificate_expires_seconds", renewals, renewals, nil},
		{"starling_ca_expires_seconds", ramp(180*days, -days/2, 179), ramp(90*days, -days/2, 179), is(3000 * days)},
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
			series, values := s.samples(c.length)
			r.samples[series] = values
		}
		r.expect(0, c.length-1)
		r.expect(2*c.length-1, 2*c.length-1, c.alert)
		r.expect(3*c.length-1, 3*c.length-1)
		replays = append(replays, r)
	}
	runReplays(t, replays...)
}

// TestStorageFailuresInMixedCluster checks that the failure of a current node does not hide that of
// a node with an older release.
func TestStorageFailuresInMixedCluster(t *testing.T) {
	long.Test(t)
	runReplays(t, &replay{
		name: "mixed", alert: "StarlingStorageFailed", step: minute,
		samples: map[string][]float64{
			`starling_storage_failure_age_seconds{job="starling",instance="b",member="a"}`: ramp(20, 60, 3),
			`starling_storage_failed{job="starling",instance="old"}`:                       is(0, 1, absent),
		},
		expectations: []string{"  - {expr: count(ALERTS), eval_time: 2m, exp_samples: [{labels: '{}', value: 2}]}\n"},
	})
}

// TestJobNames checks that the alerts on failed scrapes cover the jobs of the Helm chart, keep
// clusters apart, and ignore other jobs.
func TestJobNames(t *testing.T) {
	long.Test(t)
	down := slices.Repeat(is(0), 10)
	runReplays(t, &replay{
		name: "jobs", step: minute,
		samples: map[string][]float64{
			`up{job="starling/prod/db",instance="a"}`: down,
			`up{job="starling/prod/db",instance="b"}`: down,
			`up{job="starling/test/db",instance="c"}`: down,
			`up{job="starling-proxy",instance="d"}`:   down,
		},
		expectations: []string{`  - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
    eval_time: 9m
    exp_samples:
    - {labels: '{alertname="StarlingNodesDown",job="starling/prod/db"}', value: 1}
    - {labels: '{alertname="StarlingNodeDown",job="starling/prod/db"}', value: 2}
    - {labels: '{alertname="StarlingNodeDown",job="starling/test/db"}', value: 1}
`},
	})
}

var metricName = regexp.MustCompile(`starling_\w+`)

// TestLifeCyclesAreComplete checks that nodes export every metric that an alert uses, and that one
// of the alert's life cycles includes the metric.
func TestLifeCyclesAreComplete(t *testing.T) {
	exported, err := os.ReadFile("../../docs/reference/metrics.md") // generated from the registry
	if err != nil {
		t.Fatal(err)
	}
	tested := map[string][]string{}
	for _, c := range lifeCycles {
		for _, s := range c.signals {
			tested[c.alert] = append(tested[c.alert], cmp.Or(metricName.FindString(s.series), s.series))
		}
	}
	for _, r := range alerts(t).Groups[0].Rules {
		if len(tested[r.Alert]) == 0 {
			t.Errorf("%s has no life cycle", r.Alert)
		}
		for _, name := range metricName.FindAllString(r.Expr, -1) {
			if !strings.Contains(string(exported), "`"+strings.TrimSuffix(name, "_bucket")+"`") {
				t.Errorf("%s uses %s, which nodes do not export", r.Alert, name)
			}
			if !slices.Contains(tested[r.Alert], name) {
				t.Errorf("no life cycle of %s includes %s", r.Alert, name)
			}
		}
	}
}
