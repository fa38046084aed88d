package doctor

import (
	"fmt"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// maxStreamLag is the publication lag above which a DynamoDB stream counts as stalled.
const maxStreamLag = 30 * time.Second

func streamLagFindings(s *client.Status) (findings []Finding) {
	for _, n := range s.Nodes {
		if t := n.Troubles; t != nil && t.StreamLag > maxStreamLag {
			findings = append(findings, Finding{
				State: StateWarn,
				Message: fmt.Sprintf("%s is %s behind in publishing the stream of table %s",
					n.Name, humanize.Duration(t.StreamLag), t.StreamLagTable),
				Help: "restart or replace the nodes that are down, and check this node's log; publication needs " +
					"a majority of the replicas of every partition",
				Nodes: []string{n.Name},
			})
		}
	}
	return findings
}
