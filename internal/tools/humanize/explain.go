package humanize

import (
	"fmt"
	"strings"

	"github.com/starling-db/starling/client"
)

// ReplicaRole describes the role of a replica in a request: owner or fallback.
func ReplicaRole(r client.ReplicaTrace) string {
	switch {
	case r.HintFor != "":
		return "fallback for " + r.HintFor
	case r.Fallback:
		return "fallback"
	}
	return "owner"
}

// ReplicaOutcome describes the result of a replica request, including hedging and read repair.
func ReplicaOutcome(r client.ReplicaTrace) string {
	words := []string{r.Outcome}
	if r.Hedged {
		words = append(words, "hedged")
	}
	if r.Repaired {
		words = append(words, "repaired")
	}
	return strings.Join(words, ", ")
}

// Dots formats version identifiers (dots) for display, as in "15:04:05.000.2@a1b2c3". The parts are
// the time, the clock's logical counter, and the first six hex digits of the writer ID (Dot.Actor).
// That is enough to distinguish the versions of one item.
func Dots(versions []client.Dot) string {
	if len(versions) == 0 {
		return "none"
	}
	words := make([]string, len(versions))
	for i, d := range versions {
		words[i] = fmt.Sprintf("%s.%d@%s", d.HLC.Time().Format("15:04:05.000"), d.HLC.Counter(),
			Hex(uint64(d.Actor))[:6])
	}
	return strings.Join(words, " ")
}
