package humanize

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/starling-db/starling/client"
)

// RingChange describes a staged topology change.
func RingChange(c client.RingChange) string {
	switch c.Kind {
	case client.AddNode:
		return fmt.Sprintf("%s joins zone %s with weight %d", c.Node, c.Zone, c.Weight)
	case client.LeaveNode:
		return c.Node + " leaves"
	case client.RemoveNode:
		return c.Node + " is marked as permanently failed and removed"
	case client.ReplaceNode:
		if c.With == "" {
			return c.Node + " is replaced by a node of the same name with an empty data directory"
		}
		return c.Node + " is replaced by " + c.With
	case client.WeighNode:
		return fmt.Sprintf("the weight of %s changes to %d", c.Node, c.Weight)
	case client.MoveNode:
		return fmt.Sprintf("%s moves to zone %s", c.Node, c.Zone)
	case client.SplitPartitions:
		return fmt.Sprintf("the ring is split into %d partitions", c.Partitions)
	case client.ResizeBucket:
		text := fmt.Sprintf("bucket %s changes to %s", Printable([]byte(c.Bucket)), Plural(c.N, "replica", "replicas"))
		if len(c.Datacenters) > 0 {
			text += ", " + Printable([]byte(c.Datacenters.String()))
		}
		return text
	}
	return "unknown change (not supported by this version of starling)"
}

// Percent formats a fraction from 0 to 1 as a percentage.
func Percent(share float64) string { return fmt.Sprintf("%.1f%%", 100*share) }

// RebalanceProgress describes a member's part in a rebalance. fetched summarizes the key ranges
// that the member has received, and left summarizes its remaining work.
func RebalanceProgress(m client.RingMember) (fetched, left string) {
	p := m.Progress
	switch {
	case p == nil && m.Departing:
		return "?", "no response (the node may still hold hints for other nodes)"
	case p == nil:
		return "?", "no response"
	}
	fetched = "-"
	if p.Ranges > 0 {
		fetched = fmt.Sprintf("%d of %d ranges, %s", p.RangesDone, p.Ranges, Bytes(p.Bytes))
	}
	var todo []string
	if p.MissingSpaceBytes > 0 {
		todo = append(todo, "waits for "+Bytes(p.MissingSpaceBytes)+" of disk space")
	} else if p.RangesDone < p.Ranges {
		text := "about " + Bytes(p.BytesLeft)
		if p.BytesLeft == 0 { // there is no estimate until the first items have arrived
			text = Plural(p.Ranges-p.RangesDone, "range", "ranges")
		}
		if p.TimeLeft > 0 {
			text += " in " + Duration(p.TimeLeft)
		}
		if p.Error != "" {
			text += " (" + p.Error + ")"
		}
		todo = append(todo, text)
	}
	if p.Leftovers > 0 {
		todo = append(todo, "drop "+Plural(p.Leftovers, "range", "ranges"))
	}
	if m.Departing {
		todo = append(todo, "forward "+Plural(int(p.Hints), "hint", "hints"))
	}
	if len(todo) == 0 {
		return fetched, "-"
	}
	return fetched, strings.Join(todo, ", ")
}

// RingEvent describes the topology changes of a rebalance.
func RingEvent(e client.RingEvent) string {
	var parts []string
	for _, list := range []struct {
		nodes []string
		what  string
	}{{e.Added, "added"}, {e.Removed, "removed"}, {e.Changed, "changed"}} {
		if len(list.nodes) > 0 {
			parts = append(parts, list.what+" "+strings.Join(list.nodes, ", "))
		}
	}
	if e.Partitions > 0 {
		parts = append(parts, fmt.Sprintf("%d partitions", e.Partitions))
	}
	for _, b := range e.Resized {
		name := Printable([]byte(b.Name))
		if name == "" {
			name = Hex(b.ID)
		}
		parts = append(parts,
			fmt.Sprintf("bucket %s from N=%s to %s", name, Replicas(b.From, b.FromDatacenters),
				Replicas(b.To, b.ToDatacenters)))
	}
	return strings.Join(parts, "; ")
}

// Replicas formats a replication factor, with the replicas per datacenter if they are specified.
func Replicas(n int, datacenters client.Datacenters) string {
	if len(datacenters) == 0 {
		return strconv.Itoa(n)
	}
	return strconv.Itoa(n) + " (" + Printable([]byte(datacenters.String())) + ")"
}
