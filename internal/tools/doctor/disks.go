package doctor

import (
	"fmt"
	"strings"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// checkDiskGrowth reports the disks that are filling up. checkNodes reports those that are full.
func checkDiskGrowth(s *clusterState) (findings []Finding) {
	for _, n := range s.status.Nodes {
		if n.Troubles != nil && n.Troubles.DiskForecast != nil {
			findings = append(findings, diskGrowthFinding(n.Name, n.Troubles.DiskForecast))
		}
	}
	return findings
}

func diskGrowthFinding(node string, f *client.DiskForecast) Finding {
	finding := Finding{
		State: StateWarn,
		Message: fmt.Sprintf("the disk of %s will be full in about %s, at %s per hour",
			node, humanize.Duration(roundForecast(f.FullIn)), humanize.Bytes(uint64(f.BytesPerHour))),
		Nodes: []string{node},
	}
	if len(f.Buckets) == 0 {
		finding.Message += "; no bucket is growing"
		finding.Help = "check for other programs that write to the disk, and for tombstones or backup files " +
			"that accumulate; otherwise, enlarge the disk"
		return finding
	}
	var buckets []string
	for _, b := range f.Buckets {
		buckets = append(buckets, fmt.Sprintf("%s (%s per hour)", b.Bucket, humanize.Bytes(uint64(b.BytesPerHour))))
	}
	finding.Message += "; growing buckets: " + strings.Join(buckets, ", ")
	finding.Help = "delete data, enlarge the disk or add nodes; for the size of each bucket, run starling bucket list"
	return finding
}

// roundForecast removes the digits that a prediction cannot support.
func roundForecast(d time.Duration) time.Duration {
	for _, unit := range []time.Duration{time.Hour, time.Minute} {
		if d >= 3*unit {
			return d.Round(unit)
		}
	}
	return max(d.Round(time.Second), time.Second)
}
