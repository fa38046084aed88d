package humanize

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
)

// Liveness names a liveness state. A node that shut down is "stopped", because "left" would suggest that
// it has left the ring.
func Liveness(l client.Liveness) string {
	if l == client.Left {
		return "stopped"
	}
	return l.String()
}

// NodeState summarizes a node's liveness and readiness.
func NodeState(n client.NodeStatus) string {
	state := Liveness(n.Liveness)
	if n.Liveness == client.Dead && n.Silent > 0 {
		state += " for " + Duration(n.Silent)
	}
	switch {
	case n.Flapping && n.StorageFailed:
		state += ", flapping (" + Plural(n.RecentFailures, "storage failure", "storage failures") + ")"
	case n.Flapping:
		state += ", flapping (" + Plural(n.RecentFailures, "crash", "crashes") + ")"
	case n.StorageFailed && n.Liveness != client.Alive:
		state += " after a storage failure"
	}
	switch {
	case n.Liveness == client.Alive && n.Spare:
		return state + ", spare"
	case n.Liveness == client.Alive && !n.Ready:
		state += ", not ready"
	}
	if n.Reason != "" && (n.Liveness == client.Alive || n.Liveness == client.Dead) {
		state += ": " + n.Reason
	}
	return state
}

// SilentMembers returns the names of the members whose own reports, such as their hints, are missing from
// a status.
func SilentMembers(s *client.Status) (names []string) {
	for _, n := range s.Nodes {
		if n.Member && n.Troubles == nil && n.Lag == nil {
			names = append(names, n.Name)
		}
	}
	return names
}

// HasNoKnownHintCount reports whether no hints were found for n, but one of the silent members (see
// SilentMembers) may store some.
func HasNoKnownHintCount(n client.NodeStatus, silent []string) bool {
	return n.HintsWaiting == 0 && slices.ContainsFunc(silent, func(name string) bool { return name != n.Name })
}

// PendingArchiveBytes formats the size of a node's changes that are not archived yet, or "-" if the node
// has not reported it.
func PendingArchiveBytes(n client.ArchivingNode) string {
	if n.WaitingBytes == 0 && n.Until.IsZero() {
		return "-"
	}
	return Bytes(n.WaitingBytes)
}

// PendingHints formats the count, size and age of the hints that other nodes store for n. silent is the
// result of SilentMembers.
func PendingHints(n client.NodeStatus, silent []string) string {
	if HasNoKnownHintCount(n, silent) {
		return "-"
	}
	if n.HintsWaiting == 0 {
		return "0"
	}
	return fmt.Sprintf("%d (%s, oldest %s)", n.HintsWaiting, Bytes(n.HintBytesWaiting), Duration(n.OldestHint))
}

// HasDataKey reports whether n is known to encrypt its data directory.
func HasDataKey(n client.NodeStatus) bool {
	return n.Security != nil && n.Security.DataKeyFingerprint != ""
}

// DataKey returns the fingerprint of n's data key, "none" if n does not encrypt, or "unknown" if n did not respond.
func DataKey(n client.NodeStatus) string {
	if n.Security == nil {
		return "unknown"
	}
	return cmp.Or(n.Security.DataKeyFingerprint, "none")
}

// LeastHealthyFirst returns a copy of nodes with the least healthy first: dead nodes, then other
// unavailable nodes. Ties are ordered by severity, lag and name.
func LeastHealthyFirst(nodes []client.NodeStatus) []client.NodeStatus {
	rank := func(n client.NodeStatus) int {
		switch {
		case n.Liveness == client.Dead:
			return 0
		case n.Liveness != client.Alive || !n.Ready:
			return 1
		}
		return 2
	}
	// An unknown repair lag ranks as healthy (Green), because a missing report does not indicate a
	// problem.
	severity := func(n client.NodeStatus) client.Severity { return max(LagSeverity(n), client.Green) }
	nodes = slices.Clone(nodes)
	slices.SortStableFunc(nodes, func(a, b client.NodeStatus) int {
		return cmp.Or(cmp.Compare(rank(a), rank(b)), cmp.Compare(severity(b), severity(a)),
			cmp.Compare(MaxRepairLag(b.Lag), MaxRepairLag(a.Lag)), cmp.Compare(a.Name, b.Name))
	})
	return nodes
}

// LagSeverity returns the severity of a node's repair lag, or SeverityUnknown if the node reports
// no lag information.
func LagSeverity(n client.NodeStatus) client.Severity {
	if n.Lag == nil {
		return client.SeverityUnknown
	}
	return n.Lag.Severity
}

// MaxRepairLag returns a node's highest repair lag: the longest time for which one of its
// partitions has not been verified to match the other replicas. It returns 0 if the lag is unknown.
func MaxRepairLag(l *client.Lag) time.Duration {
	if l == nil || l.Worst == nil {
		return 0
	}
	return l.Worst.Age
}

// Lag formats a node's repair lag for a table cell.
func Lag(l *client.Lag) string {
	switch {
	case l == nil:
		return "-"
	case l.Rebuilding > 0:
		return fmt.Sprintf("rebuilding %d", l.Rebuilding)
	case l.Worst == nil:
		return "-"
	case l.Worst.Age <= 0:
		return "0s"
	}
	return Duration(l.Worst.Age)
}
