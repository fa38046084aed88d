package survival

import (
	"fmt"
	"strconv"
	"strings"
)

// String describes the tolerance in one line.
func (t Tolerance) String() string {
	clauses := []string{"quorum " + describeNodes(t.Nodes)}
	if len(t.Datacenters) == 1 {
		return clauses[0]
	}
	var survived, required []string
	for _, d := range t.Datacenters {
		if d.Required {
			required = append(required, d.Name)
		} else {
			survived = append(survived, d.Name)
		}
		if d.OnlyCopy {
			clauses = append(clauses, fmt.Sprintf("losing %q loses data", d.Name))
		}
		if d.MaxReplicas > 0 {
			clauses = append(clauses, fmt.Sprintf("local_quorum in %q %s", d.Name, describeNodes(d.LocalNodes())))
		}
	}
	if len(survived) > 0 {
		clauses[0] += ", survives losing " + Alternatives(survived)
	}
	if len(required) > 0 && t.Nodes >= 0 {
		clauses[0] += ", fails without " + Alternatives(required)
	}
	return strings.Join(clauses, "; ")
}

// Regressions describes each respect in which after tolerates less than before.
func Regressions(before, after Tolerance) (out []string) {
	if after.Nodes < before.Nodes {
		out = append(out, fmt.Sprintf("quorum %s (now: %s)", describeNodes(after.Nodes), describeNodes(before.Nodes)))
	}
	if len(before.Datacenters) == 1 && len(after.Datacenters) == 1 {
		return out // the datacenter is at most renamed
	}
	for _, d := range after.Datacenters {
		old := before.Datacenter(d.Name)
		switch {
		case d.OnlyCopy && !old.OnlyCopy:
			out = append(out, fmt.Sprintf("losing %q loses data", d.Name))
		case d.Required && !old.Required:
			out = append(out, fmt.Sprintf("quorum fails without %q", d.Name))
		}
		if d.LocalNodes() < old.LocalNodes() {
			out = append(out, fmt.Sprintf("local_quorum in %q %s (now: %s)",
				d.Name, describeNodes(d.LocalNodes()), describeNodes(old.LocalNodes())))
		}
	}
	return out
}

func describeNodes(n int) string {
	switch {
	case n < 0:
		return "has too few replicas"
	case n == 0:
		return "survives no node failure"
	case n == 1:
		return "survives 1 node failure"
	}
	return fmt.Sprintf("survives %d node failures", n)
}

// Alternatives formats datacenter names as in `"eu" or "us"`.
func Alternatives(names []string) string {
	quoted := make([]string, len(names))
	for i, name := range names {
		quoted[i] = strconv.Quote(name)
	}
	return strings.Join(quoted, " or ")
}
