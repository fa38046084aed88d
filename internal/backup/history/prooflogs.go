package history

import (
	"slices"
	"sort"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
)

// ProofLogs returns the log objects that IsInexactAt may need in order to prove one of the given times
// exact, each with a time that precedes all that it can prove. They must be kept even if a pack has
// their items, because the pack has only the last header. ProofLogs sorts logs.
//
// Such a proof is needed where an object reaches back before the end of its node's previous object, as
// after a crash or a takeover. It reads the headers that all nodes wrote before that object.
func ProofLogs(logs []archive.Name, times archive.Spans) map[archive.Name]causal.HLC {
	slices.SortFunc(logs, CompareLogs)
	var byNode [][]archive.Name
	for len(logs) > 0 {
		n := sort.Search(len(logs), func(i int) bool { return logs[i].Node != logs[0].Node })
		byNode, logs = append(byNode, logs[:n]), logs[n:]
	}
	out := make(map[archive.Name]causal.HLC)
	keep := func(n archive.Name, from causal.HLC) {
		if earlier, ok := out[n]; !ok || from < earlier {
			out[n] = from
		}
	}
	for _, own := range byNode {
		for i, late := range own {
			previousEnd := endBefore(own[:i], late)
			if late.NumEarlierMerged > 0 || late.From >= previousEnd ||
				!times.Overlaps(archive.Span{From: late.From, End: late.End}) {
				continue
			}
			keep(late, late.From)
			for _, names := range byNode {
				end := min(numEndingBy(names, previousEnd)+maxProofHeadersPerNode, numEndingBy(names, late.End-1))
				for _, n := range names[numEndingBy(names, late.From):end] {
					keep(n, late.From)
				}
			}
		}
	}
	return out
}

// endBefore returns the end of the last of the earlier objects that ends before n, or 0. It ignores
// attempts to upload n itself, which have the same number.
func endBefore(earlier []archive.Name, n archive.Name) causal.HLC {
	for _, e := range slices.Backward(earlier) {
		if e.End < n.End && (e.ProcessID != n.ProcessID || e.SeqNum != n.SeqNum) {
			return e.End
		}
	}
	return 0
}

// numEndingBy returns how many of one node's sorted log objects end at or before h.
func numEndingBy(logs []archive.Name, h causal.HLC) int {
	return sort.Search(len(logs), func(i int) bool { return logs[i].End > h })
}
