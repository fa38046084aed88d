package admin

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// lagInputs holds the measurements from which a node's lag severity is computed.
type lagInputs struct {
	// worstPartition is the partition with the largest repair lag, or nil if the node owns none.
	worstPartition *pb.PartitionLag
	// periodicRepairEnabled is true if periodic repairs (watermark rounds) are enabled. Without
	// them the repair lag grows forever, so it does not indicate a problem.
	periodicRepairEnabled bool
	numRebuilding         int // number of local partition replicas that are being rebuilt
	// hints describes the hints stored on this node, one entry per target.
	hints []*pb.HintStatus
}

// lagThresholds holds the thresholds above which a repair lag or the age of a hint is reported as a
// warning (yellow) or an alarm (red).
type lagThresholds struct{ warn, alarm time.Duration }

func (l lagThresholds) severity(age time.Duration) pb.Severity {
	switch {
	case age > l.alarm:
		return pb.Severity_SEVERITY_RED
	case age > l.warn:
		return pb.Severity_SEVERITY_YELLOW
	}
	return pb.Severity_SEVERITY_GREEN
}

// evaluateLag returns the overall severity and the warnings (yellow) and alarms (red), most severe
// first. It is a pure function.
func evaluateLag(f lagInputs, limits lagThresholds) (pb.Severity, []*pb.LagFinding) {
	var findings []*pb.LagFinding
	add := func(s pb.Severity, kind pb.LagFinding_Kind, reason, format string, args ...any) {
		if s > pb.Severity_SEVERITY_GREEN {
			findings = append(findings, &pb.LagFinding{
				Severity: s, Kind: kind, What: fmt.Sprintf(format, args...), Why: reason,
			})
		}
	}
	if f.worstPartition != nil && f.periodicRepairEnabled {
		age := millisToDuration(f.worstPartition.GetAgeMs())
		add(limits.severity(age), pb.LagFinding_KIND_WATERMARK, f.worstPartition.GetReason(),
			"the replicas of partition %d (N=%d%s) have not been fully repaired for %s",
			f.worstPartition.GetPartition(), f.worstPartition.GetN(), bucketSuffix(f.worstPartition.GetBucket()),
			roundAge(age))
	}
	if f.numRebuilding > 0 {
		summary := "this node is rebuilding its replica of one partition; " +
			"that replica is excluded from quorums until the rebuild finishes"
		if f.numRebuilding > 1 {
			summary = fmt.Sprintf("this node is rebuilding its replicas of %d partitions; "+
				"those replicas are excluded from quorums until the rebuild finishes", f.numRebuilding)
		}
		add(pb.Severity_SEVERITY_YELLOW, pb.LagFinding_KIND_REBUILDING, "", "%s", summary)
	}
	for _, h := range f.hints {
		age := millisToDuration(h.GetOldestMs())
		add(limits.severity(age), pb.LagFinding_KIND_HINTS, "",
			"hints for %s (%d pending) are up to %s old", h.GetTarget(), h.GetItems(), roundAge(age))
	}
	slices.SortStableFunc(findings, func(a, b *pb.LagFinding) int {
		return cmp.Compare(b.GetSeverity(), a.GetSeverity())
	})
	if len(findings) == 0 {
		return pb.Severity_SEVERITY_GREEN, nil
	}
	return findings[0].GetSeverity(), findings
}

// bucketSuffix returns ", bucket NAME" for a message, or "" if name is empty.
func bucketSuffix(name string) string {
	if name == "" {
		return ""
	}
	return ", bucket " + name
}

func millisToDuration(ms int64) time.Duration { return time.Duration(ms) * time.Millisecond }

// roundAge rounds an age for display.
func roundAge(age time.Duration) time.Duration {
	if age < time.Minute {
		return age.Round(100 * time.Millisecond)
	}
	return age.Round(time.Second)
}

// findingText formats a finding as one line.
func findingText(f *pb.LagFinding) string {
	if f.GetWhy() == "" {
		return f.GetWhat()
	}
	return f.GetWhat() + ": " + f.GetWhy()
}

func severityName(s pb.Severity) string {
	return strings.ToLower(strings.TrimPrefix(s.String(), "SEVERITY_"))
}
