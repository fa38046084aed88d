package doctor

import (
	"fmt"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// duplicateWindow is how long a refused copy of a node is reported. The copy exits, so nothing shows
// when an operator has dealt with it.
const duplicateWindow = time.Hour

// duplicateFindings reports the nodes that recently ran in two processes at once. Several members may
// have refused the same copy, which is reported once.
func duplicateFindings(s *client.Status) (findings []Finding) {
	reported := map[string]bool{}
	for _, n := range s.Nodes {
		t := n.Troubles
		if t == nil || t.DuplicateNode == "" || t.DuplicateAgo > duplicateWindow || reported[t.DuplicateNode] {
			continue
		}
		reported[t.DuplicateNode] = true
		findings = append(findings, Finding{
			State: StateWarn,
			Message: fmt.Sprintf("a copy of %s at %s was refused %s ago, because the original was running at %s",
				t.DuplicateNode, t.DuplicateAddr, humanize.Duration(t.DuplicateAgo), t.DuplicateOriginalAddr),
			Help: "stop the copy and empty its data directory; " +
				"a machine image must not contain the data directory of a node",
			Nodes: []string{t.DuplicateNode},
		})
	}
	return findings
}
