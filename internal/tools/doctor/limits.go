package doctor

import (
	"fmt"
	"slices"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// checkLimits returns one finding for each kind of limit that some node is approaching. It describes the
// node that is closest.
func checkLimits(s *clusterState) (findings []Finding) {
	var closest []client.LimitUsage // parallel to findings
	for _, l := range s.status.LimitUsage {
		if l.Kind == counterWritersKind {
			continue
		}
		i := slices.IndexFunc(closest, func(other client.LimitUsage) bool { return other.Kind == l.Kind })
		if i < 0 {
			i = len(findings)
			findings, closest = append(findings, Finding{State: StateWarn}), append(closest, l)
		}
		f := &findings[i]
		if len(f.Nodes) == 0 || usedFraction(l) > usedFraction(closest[i]) {
			closest[i] = l
			f.Message, f.Help = describeLimit(l)
		}
		f.Nodes = slices.Compact(append(f.Nodes, l.Node))
	}
	return findings
}

func usedFraction(l client.LimitUsage) float64 { return float64(l.Used) / float64(l.Limit) }

func describeLimit(l client.LimitUsage) (message, help string) {
	const (
		endOutage = "restart, replace or remove any node that is down"
		noHints   = "; at the limit, it stops serving as a fallback, and missed writes must wait for repair"
	)
	usage := fmt.Sprintf("%s uses %s of %s", l.Node, humanize.Bytes(l.Used), humanize.Bytes(l.Limit))
	switch l.Kind {
	case "hint_bytes_per_target":
		return usage + " for hints to " + l.Subject + noHints, endOutage + ", or raise --hint-bytes-per-target"
	case "hint_bytes":
		return usage + " for hints" + noHints, endOutage + ", or raise --hint-bytes"
	case "archive_spool":
		return usage + " for changes that await upload; at the limit, the backups get a gap",
			"check that the node can reach the backup archive, or raise --archive-spool"
	case "bucket_metadata":
		return usage + " for the settings of buckets, including dropped ones; at the limit, no bucket or index can be created",
			"drop unused buckets, and " + endOutage
	case "retry_marks":
		return fmt.Sprintf("an item in bucket %s has had %d retried writes since its last garbage collection; "+
			"at %d, it refuses retries", l.Subject, l.Used, l.Limit), endOutage + ", and check why clients retry"
	}
	return fmt.Sprintf("%s uses %d of %d for %s", l.Node, l.Used, l.Limit, l.Kind), defaultAdvice
}
