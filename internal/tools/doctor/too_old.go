package doctor

import (
	"fmt"
	"strings"

	"github.com/starling-db/starling/client"
)

const tooOldAdvice = "stop all nodes that are too old, upgrade them and start them again"

// isTooOld reports whether a node is running, but is refused because of its release.
func isTooOld(n client.NodeStatus) bool { return strings.Contains(n.Reason, "release is older than") }

func tooOldFinding(n client.NodeStatus) Finding {
	f := Finding{
		State:   StateFail,
		Message: fmt.Sprintf("%s is running version %s, but counts as dead because %s", n.Name, n.Version, n.Reason),
		Help:    tooOldAdvice, Nodes: []string{n.Name},
	}
	if !n.Member {
		f.State = StateWarn
	}
	return f
}
