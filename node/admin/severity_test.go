package admin

import (
	"slices"
	"testing"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

func TestEvaluateLag(t *testing.T) {
	const (
		green  = pb.Severity_SEVERITY_GREEN
		yellow = pb.Severity_SEVERITY_YELLOW
		red    = pb.Severity_SEVERITY_RED
	)
	limits := lagThresholds{warn: 30 * time.Minute, alarm: 24 * time.Hour}
	at := func(age time.Duration, why string) *pb.PartitionLag {
		return &pb.PartitionLag{N: 3, Partition: 17, AgeMs: age.Milliseconds(), Reason: why}
	}
	hint := func(target string, age time.Duration) *pb.HintStatus {
		return &pb.HintStatus{Target: target, Items: 12, OldestMs: age.Milliseconds()}
	}
	for name, c := range map[string]struct {
		facts lagInputs
		want  pb.Severity
		lines []string
	}{
		"nothing is owned": {lagInputs{periodicRepairEnabled: true}, green, nil},
		"all is fresh": {lagInputs{periodicRepairEnabled: true, worstPartition: at(time.Minute, "")},
			green, nil},
		"at the limit": {lagInputs{periodicRepairEnabled: true,
			worstPartition: at(30*time.Minute, "")}, green, nil},
		"a failure, but no delay": {lagInputs{periodicRepairEnabled: true,
			worstPartition: at(time.Minute, "n4 did not take part in the watermark round")}, green, nil},
		"above the limit": {
			lagInputs{periodicRepairEnabled: true, worstPartition: at(30*time.Minute+time.Millisecond, "")}, yellow,
			[]string{"the replicas of partition 17 (N=3) have not been fully repaired for 30m0s"},
		},
		"with a reason": {
			lagInputs{periodicRepairEnabled: true,
				worstPartition: at(31*time.Minute, "n4 did not take part in the watermark round: gone")}, yellow,
			[]string{"the replicas of partition 17 (N=3) have not been fully repaired for 31m0s: n4 did not take part in the watermark round: gone"},
		},
		"at the alarm": {
			lagInputs{periodicRepairEnabled: true, worstPartition: at(24*time.Hour, "")}, yellow,
			[]string{"the replicas of partition 17 (N=3) have not been fully repaired for 24h0m0s"},
		},
		"above the alarm": {
			lagInputs{periodicRepairEnabled: true, worstPartition: at(25*time.Hour, "")}, red,
			[]string{"the replicas of partition 17 (N=3) have not been fully repaired for 25h0m0s"},
		},
		"no rounds, no colour by age": {lagInputs{worstPartition: at(1000*time.Hour, "")}, green, nil},
		"rebuilding": {
			lagInputs{periodicRepairEnabled: true, worstPartition: at(0, ""), numRebuilding: 12}, yellow,
			[]string{"this node is rebuilding its replicas of 12 partitions; those replicas are excluded from quorums until the rebuild finishes"},
		},
		"rebuilding without rounds": {
			lagInputs{numRebuilding: 1}, yellow,
			[]string{"this node is rebuilding its replica of one partition; that replica is excluded from quorums until the rebuild finishes"},
		},
		"fresh hints": {lagInputs{hints: []*pb.HintStatus{hint("n4", time.Second)}}, green, nil},
		"old hints without rounds": {
			lagInputs{hints: []*pb.HintStatus{hint("n4", time.Hour)}}, yellow, []string{"hints for n4 (12 pending) are up to 1h0m0s old"},
		},
		"very old hints": {
			lagInputs{hints: []*pb.HintStatus{hint("n4", 25*time.Hour)}}, red, []string{"hints for n4 (12 pending) are up to 25h0m0s old"},
		},
		"all at once, the worst first": {
			lagInputs{periodicRepairEnabled: true, worstPartition: at(time.Hour, ""), numRebuilding: 2,
				hints: []*pb.HintStatus{hint("n4", 25*time.Hour), hint("n5", time.Hour)}}, red,
			[]string{
				"hints for n4 (12 pending) are up to 25h0m0s old",
				"the replicas of partition 17 (N=3) have not been fully repaired for 1h0m0s",
				"this node is rebuilding its replicas of 2 partitions; those replicas are excluded from quorums until the rebuild finishes",
				"hints for n5 (12 pending) are up to 1h0m0s old",
			},
		},
	} {
		got, findings := evaluateLag(c.facts, limits)
		var lines []string
		for _, f := range findings {
			lines = append(lines, findingText(f))
		}
		if got != c.want || !slices.Equal(lines, c.lines) {
			t.Errorf("%s: %v %q, want %v %q", name, got, lines, c.want, c.lines)
		}
	}
}
