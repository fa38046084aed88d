package console

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/doctor"
	"github.com/starling-db/starling/internal/humanize"
)

// maxListedNodes is the number of nodes that the overview lists, least healthy first.
const maxListedNodes = 10

// overviewPage is the data of the Overview page.
type overviewPage struct {
	Headline badge
	Failing  []failedCheck
	Passing  []doctor.Finding
	// Unknown is the error that prevented the health checks from running.
	Unknown string
	Tiles   []statTile
	Nodes   []nodeRow
	More    int // the number of nodes that are not listed
	Zones   []zoneRow
	Charts  []chart // the local node's metrics
	Node    string
}

// statTile is a summary tile: a labeled value with an optional note.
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
	body := overviewPage{Zones: zoneRows(s.Nodes), Charts: charts(c.History()), Node: c.Node}
	if len(s.ClusterID) > 0 { // there are no statistics before bootstrap
		body.Tiles = statTiles(s)
	}
	examine := func(ctx context.Context) ([]doctor.Finding, error) { return doctor.Examine(ctx, c.Cluster) }
	found, err := c.findingsCache.get(r.Context(), c.Now(), statusFingerprint(s), examine)
	if err != nil {
		body.Unknown = errorMessage(err)
	}
	body.Failing, body.Passing = groupFindings(found)
	body.Headline = healthHeadline(found, body.Unknown)
	nodes := humanize.LeastHealthyFirst(s.Nodes)
	body.More = max(len(nodes)-maxListedNodes, 0)
	for i := range nodes[:len(nodes)-body.More] {
		body.Nodes = append(body.Nodes, newNodeRow(&nodes[i]))
	}
	return pageLayout{
		Title: "Overview", MenuPath: "/", Commands: []string{"starling doctor", "starling status"}, Body: body,
		Status: s,
	}, "overview", nil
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

func statTiles(s *client.Status) []statTile {
	members, serving := 0, 0
	var hints uint64
	var oldest, lag time.Duration
	for i := range s.Nodes {
		n := &s.Nodes[i]
		hints += n.HintsWaiting
		oldest, lag = max(oldest, n.OldestHint), max(lag, humanize.MaxRepairLag(n.Lag))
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
		waiting.Note = "oldest: " + cmp.Or(formatDuration(oldest), "0s")
	}
	return []statTile{
		nodes,
		{
			Name: "Ring", Value: pluralize(s.Partitions, "partition", "partitions"),
			Note: fmt.Sprintf("epoch %d", s.Epoch),
		},
		{
			Name: "Last full repair", Value: cmp.Or(formatDuration(lag), "0s") + " ago",
			Note: "for the partition with the highest repair lag",
		},
		waiting,
	}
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
	slices.SortFunc(rows, func(a, b zoneRow) int { return cmp.Compare(a.Name, b.Name) })
	return rows
}
