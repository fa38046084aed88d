package doctor

import (
	"maps"
	"slices"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// checkSharedSettings reports the settings that must be equal and are not. The nodes decide which those are.
func checkSharedSettings(s *clusterState) (findings []Finding) {
	all := map[string]string{}
	for _, n := range s.status.Nodes {
		if n.Security != nil {
			maps.Copy(all, n.Security.SharedSettings)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		findings = append(findings, differenceFindings(s.status, "--"+humanize.Printable([]byte(name)),
			"give all nodes and spares the same value, and restart the changed ones, one at a time",
			func(n *client.NodeSecurity) string { return humanize.Printable([]byte(n.SharedSettings[name])) })...)
	}
	return findings
}

// differenceFindings returns one finding if a setting differs between nodes. It skips the nodes that do not report
// their settings, and those for which valueOf returns "".
func differenceFindings(s *client.Status, name, help string, valueOf func(*client.NodeSecurity) string) []Finding {
	nodesByValue := map[string][]string{}
	for _, n := range s.Nodes {
		if n.Security == nil {
			continue
		}
		if value := valueOf(n.Security); value != "" {
			nodesByValue[value] = append(nodesByValue[value], n.Name)
		}
	}
	if len(nodesByValue) < 2 {
		return nil
	}
	var parts, nodes []string
	for _, value := range slices.Sorted(maps.Keys(nodesByValue)) {
		parts = append(parts, value+": "+joinNames(nodesByValue[value]))
		nodes = append(nodes, nodesByValue[value]...)
	}
	return []Finding{{
		State: StateWarn, Message: "nodes differ in " + name + " (" + strings.Join(parts, "; ") + ")", Help: help, Nodes: nodes,
	}}
}
