package doctor

import (
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

func indexBuildFindings(s *client.Status) (findings []Finding) {
	for _, n := range s.Nodes {
		if t := n.Troubles; t != nil && t.IndexBuilds > 0 {
			findings = append(findings, Finding{
				State: StateWarn, Nodes: []string{n.Name},
				Message: n.Name + " has not finished building " + humanize.Plural(int(t.IndexBuilds), "index", "indexes"),
				Help:    "if a build makes no progress, check the node's log and free disk space: starling task list",
			})
		}
	}
	return findings
}
