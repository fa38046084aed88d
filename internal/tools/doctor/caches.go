package doctor

import "fmt"

// checkCaches reports the nodes whose reads skip the Bloom filters for lack of cache.
func checkCaches(s *clusterState) (findings []Finding) {
	for _, n := range s.status.Nodes {
		if n.Troubles == nil || n.Troubles.WantedCacheBytes == 0 {
			continue
		}
		findings = append(findings, Finding{
			State:   StateWarn,
			Message: "the block cache of " + n.Name + " is too small for its data, so lookups need extra disk reads",
			Help: fmt.Sprintf("restart the node with --cache-bytes %dMiB or more if it has the memory; otherwise, add nodes",
				n.Troubles.WantedCacheBytes>>20),
			Nodes: []string{n.Name},
		})
	}
	return findings
}
