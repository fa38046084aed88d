package humanize

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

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

// RebalanceProgress describes a member's part in a rebalance, and its rebuild. fetched summarizes the
// data that the member has received, and left summarizes its remaining work.
func RebalanceProgress(m client.RingMember) (fetched, left string) {
	p := m.Progress
	switch {
	case p == nil && m.Departing:
		return "?", "no response (the node may still hold hints for other nodes)"
	case p == nil:
		return "?", "no response"
	}
	var received, todo []string
	if p.Ranges > 0 {
		received = append(received, fmt.Sprintf("%d of %d ranges, %s", p.RangesDone, p.Ranges, Bytes(p.Bytes)))
	}
	if p.MissingSpaceBytes > 0 {
		todo = append(todo, "waits for "+Bytes(p.MissingSpaceBytes)+" of disk space")
	} else if p.RangesDone < p.Ranges {
		text := "about " + Bytes(p.BytesLeft)
		if p.BytesLeft == 0 { // there is no estimate until the first items have arrived
			text = Plural(p.Ranges-p.RangesDone, "range", "ranges")
		}
		text += transferPace(p.TimeLeft, p.BytesPerSecond, p.Limit)
		if p.Error != "" {
			text += " (" + p.Error + ")"
		}
		todo = append(todo, text)
	}
	if r := p.Rebuild; r != nil {
		received = append(received,
			fmt.Sprintf("rebuild: %d of %d partitions, %s", r.PartitionsFetched, r.Partitions, Bytes(r.Bytes)))
		todo = append(todo, remainingRebuild(r)+transferPace(r.TimeLeft, r.BytesPerSecond, r.Limit))
	}
	if p.Leftovers > 0 {
		todo = append(todo, "drop "+Plural(p.Leftovers, "range", "ranges"))
	}
	if m.Departing {
		todo = append(todo, "forward "+Plural(int(p.Hints), "hint", "hints"))
	}
	return cmp.Or(strings.Join(received, "; "), "-"), cmp.Or(strings.Join(todo, ", "), "-")
}

func remainingRebuild(r *client.RebuildProgress) string {
	switch {
	case r.PartitionsFetched >= r.Partitions:
		return "compare with the other owners"
	case r.BytesLeft == 0:
		return "rebuild " + Plural(r.Partitions-r.PartitionsFetched, "partition", "partitions")
	}
	return "rebuild about " + Bytes(r.BytesLeft)
}

// transferLimits describes the values of client.MoveProgress.Limit.
var transferLimits = map[string]string{
	"transfer_rate":     "limited by --transfer-rate",
	"slow_start":        "speeding up",
	"client_latency":    "limited by client latency",
	"transfer_min_rate": "held at --transfer-min-rate by client latency",
	"requests":          "limited by the request rate",
	"source":            "limited by the network or the sources",
	"local":             "limited by the node's disk or CPU",
	"disk_space":        "waits for disk space",
	"stalled":           "waits for a source",
}

// transferPace returns the text that follows an amount of remaining work. It omits what is unknown.
func transferPace(left time.Duration, bytesPerSecond uint64, limit string) (text string) {
	if left > 0 {
		text += " in " + Duration(left)
	}
	if bytesPerSecond > 0 {
		text += " at " + Bytes(bytesPerSecond) + "/s"
	}
	if limit != "" {
		text += ", " + cmp.Or(transferLimits[limit], "limited by "+Printable([]byte(limit)))
	}
	return text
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
