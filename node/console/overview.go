package console

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/doctor"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// maxListedNodes is the number of nodes that the overview lists.
const maxListedNodes = 10

// overviewPage is the data of the Overview page.
type overviewPage struct {
	Headline badge
	Failing  []failedCheck
	Passing  []doctor.Finding
	// Unknown is the error that prevented the health checks from running.
	Unknown string
	// Partitions counts the unavailable and under-replicated partitions.
	Partitions []statTile
	Tiles      []statTile // the summary statistics
	Nodes      []nodeRow
	More       int // the number of nodes that are not listed
	Zones      []zoneRow
	Load       chartSection
	Events     eventList
}

// statTile is a summary tile: a labeled value with an optional note and CSS class.
type statTile struct {
	Name, Value, Note, Class string
}

// zoneRow counts the members of a zone.
type zoneRow struct {
	Name         string
	Nodes, Alive int
}

func (c *console) loadOverviewPage(r *http.Request) (pageLayout, string, error) {
	s, err := c.clusterStatus(r.Context())
	if err != nil {
		return pageLayout{}, "", err
	}
	span := selectedRange(r)
	a := c.clusterActivity(r.Context(), s, span)
	body := overviewPage{
		Zones: zoneRows(s.Nodes), Load: newChartSection("Cluster load", a, span, s),
		Events: c.clusterEvents(r.Context(), s, a, maxListedEvents),
	}
	if len(s.ClusterID) > 0 { // there are no statistics before bootstrap
		body.Partitions = partitionTiles(s)
		body.Tiles = append(statTiles(s, a), replicationTiles(s)...)
	}
	found, err := c.findings(r.Context(), s)
	if err != nil {
		body.Unknown = errorMessage(err)
	}
	body.Failing, body.Passing = groupFindings(found)
	body.Headline = healthHeadline(found, body.Unknown)
	silent := humanize.SilentMembers(s)
	for _, n := range overviewNodes(s.Nodes) {
		body.Nodes = append(body.Nodes, newNodeRow(&n, a.resources[n.ID], silent, c.Now()))
	}
	body.More = len(s.Nodes) - len(body.Nodes)
	return pageLayout{
		Title: "Overview", MenuPath: "/", Commands: []string{"starling doctor", "starling status"}, Body: body,
		Status: s,
	}, "overview", nil
}

// findings returns the cached results of the health checks.
func (c *console) findings(ctx context.Context, s *client.Status) ([]doctor.Finding, error) {
	return c.findingsCache.get(ctx, c.Now(), statusFingerprint(s),
		func(ctx context.Context) ([]doctor.Finding, error) {
			return doctor.RunChecks(ctx, withoutTokenOwners{c.Cluster})
		})
}

// overviewNodes selects up to maxListedNodes nodes for the Overview page. It picks the least
// healthy nodes first, then healthy nodes in name order. The input must be sorted by name, and so
// is the result.
func overviewNodes(nodes []client.NodeStatus) []client.NodeStatus {
	selected := slices.DeleteFunc(humanize.LeastHealthyFirst(nodes),
		func(n client.NodeStatus) bool { return !isUnhealthy(&n) })
	for i := range nodes {
		if !isUnhealthy(&nodes[i]) {
			selected = append(selected, nodes[i])
		}
	}
	return sortedByName(selected[:min(len(selected), maxListedNodes)],
		func(n client.NodeStatus) string { return n.Name })
}

// maxListedFindings is the number of findings shown per check. In a large cluster, many nodes can
// have the same problem.
const maxListedFindings = 4

// failedCheck holds the findings of one failing check, most severe first.
type failedCheck struct {
	badge
	Findings []doctor.Finding
	More     int // the number of omitted findings
	// Nodes is true if the omitted findings concern nodes, so the page can link to the node list.
	Nodes bool
}

// groupFindings separates failing findings, grouped by check, from passing ones.
func groupFindings(found []doctor.Finding) (failing []failedCheck, passing []doctor.Finding) {
	for _, f := range found {
		if f.State == classOK {
			passing = append(passing, f)
			continue
		}
		at := slices.IndexFunc(failing, func(t failedCheck) bool { return t.Text == f.Check })
		if at < 0 {
			at = len(failing)
			failing = append(failing, failedCheck{
				badge: badge{f.State, f.Check}, Nodes: f.Check == "nodes" || f.Check == "data",
			})
		}
		if t := &failing[at]; len(t.Findings) < maxListedFindings {
			t.Findings = append(t.Findings, f)
		} else {
			t.More++
		}
	}
	return failing, passing
}

// healthHeadline summarizes the health of the cluster in one line.
func healthHeadline(found []doctor.Finding, unknown string) badge {
	critical, warnings := 0, 0
	for _, f := range found {
		switch f.State {
		case classCritical:
			critical++
		case classWarning:
			warnings++
		}
	}
	switch {
	case unknown != "":
		return badge{classWarning, "Cluster health is unknown"}
	case critical > 0:
		return badge{classCritical, pluralize(critical, "problem needs attention", "problems need attention")}
	case warnings > 0:
		return badge{classWarning, "Cluster is available, with " + pluralize(warnings, "warning", "warnings")}
	}
	return badge{classOK, "Cluster is healthy"}
}

func statTiles(s *client.Status, a activityReport) []statTile {
	members, serving := 0, 0
	var hints uint64
	var oldest time.Duration
	for i := range s.Nodes {
		n := &s.Nodes[i]
		hints += n.HintsWaiting
		oldest = max(oldest, n.OldestHint)
		if n.Member {
			members++
			if n.Liveness == client.Alive && n.Ready {
				serving++
			}
		}
	}
	nodes := statTile{Name: "Nodes ready", Value: fmt.Sprintf("%d of %d", serving, members), Class: classOK}
	if serving < members {
		nodes.Class = classCritical
	}
	if others := len(s.Nodes) - members; others > 0 {
		nodes.Note = pluralize(others, "other node is not a member", "other nodes are not members")
	}
	waiting := statTile{Name: "Pending hints", Value: formatInt(hints)}
	if hints > 0 {
		waiting.Note = "oldest " + formatAge(oldest)
	} else if silent := humanize.SilentMembers(s); len(silent) > 0 {
		waiting.Value = noData
		waiting.Note = "none on the nodes that responded"
	}
	return []statTile{
		nodes,
		{
			Name: "Ring", Value: pluralize(s.Partitions, "partition", "partitions"),
			Note: fmt.Sprintf("epoch %d", s.Epoch),
		},
		repairTile(s, a),
		waiting,
	}
}

// repairTile builds the "Last full repair" tile. Each node reports the time since its last full
// repair, and the tile shows the longest.
func repairTile(s *client.Status, a activityReport) statTile {
	var oldest time.Duration
	repaired, unrepaired, unknown := 0, 0, 0
	severity := client.Green
	for i := range s.Nodes {
		n := &s.Nodes[i]
		if !n.Member || n.Lag != nil && n.Lag.Worst == nil {
			continue
		}
		severity = max(severity, humanize.LagSeverity(*n))
		switch r := a.resources[n.ID]; {
		case r == nil:
			unknown++
		case r.LastFullRepairAge == nil:
			unrepaired++
		default:
			repaired++
			if r.UnrepairedPartitions > 0 {
				unrepaired++
			}
			oldest = max(oldest, *r.LastFullRepairAge)
		}
	}
	tile := statTile{Name: "Last full repair", Value: noData}
	if severity > client.Green {
		tile.Class = severityClasses[severity]
	}
	pending := "first repair pending on " + pluralize(unrepaired, "node", "nodes")
	switch {
	case repaired > 0 && unrepaired > 0:
		tile.Value, tile.Note = formatAge(oldest)+" ago", "oldest across repaired partitions; "+pending
	case repaired > 0:
		tile.Value, tile.Note = formatAge(oldest)+" ago", "oldest across all partitions"
	case unrepaired > 0:
		tile.Value, tile.Note = "not yet", pending
	default:
		return tile
	}
	if unknown > 0 {
		tile.Note += "; no data from " + pluralize(unknown, "node", "nodes")
	}
	return tile
}

// zoneRows counts the members in each zone. It returns nil if there is only one zone.
func zoneRows(nodes []client.NodeStatus) (rows []zoneRow) {
	for i := range nodes {
		n := &nodes[i]
		if !n.Member {
			continue
		}
		at := slices.IndexFunc(rows, func(z zoneRow) bool { return z.Name == n.Zone })
		if at < 0 {
			at = len(rows)
			rows = append(rows, zoneRow{Name: n.Zone})
		}
		rows[at].Nodes++
		if n.Liveness == client.Alive {
			rows[at].Alive++
		}
	}
	if len(rows) < 2 {
		return nil
	}
	slices.SortFunc(rows, func(a, b zoneRow) int { return compareNames(a.Name, b.Name) })
	return rows
}
