package doctor

import (
	"fmt"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// lossWarningPeriod is how long a loss that no operator has confirmed is reported. It outlasts a weekend.
const lossWarningPeriod = 3 * 24 * time.Hour

// checkHealingLosses reports the expendable buckets whose writes self-healing has recently given up.
func checkHealingLosses(s *clusterState) (findings []Finding) {
	if s.ring == nil {
		return nil
	}
	for _, loss := range s.ring.Losses {
		var buckets []string
		for _, b := range loss.Buckets {
			if b.Name != "" { // the bucket still exists
				buckets = append(buckets, b.Name)
			}
		}
		if loss.Kind != client.LossBySelfHealing || len(buckets) == 0 || time.Since(loss.Time) > lossWarningPeriod {
			continue
		}
		findings = append(findings, Finding{
			State: StateWarn, Nodes: loss.Nodes,
			Message: fmt.Sprintf("expendable %s may have lost writes when self-healing gave up %s at %s",
				joinBucketNames(humanize.PrintableNames(buckets)), joinNames(loss.Nodes), humanize.Time(loss.Time)),
			Help: "reload the data if you need it; for the extent of the loss, run starling cluster history",
		})
	}
	return findings
}
