package cmdenv

import (
	"strings"

	"github.com/starling-db/starling/client"
)

// WarnOfMissedNodes returns an option that names the nodes that a change has missed on stderr.
// consequence says what such a node does, as in "keeps the old settings".
func (env *Env) WarnOfMissedNodes(consequence string) client.CallOption {
	return client.OnMissedNodes(func(names []string) {
		env.Notef("Warning: %s did not confirm the change. A node that is cut off %s until it reconnects.",
			strings.Join(names, ", "), consequence)
	})
}
