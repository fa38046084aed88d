package console

import (
	"context"
	"net/http"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// chartRange is a selectable time range. Name is its value in the range query parameter.
type chartRange struct {
	Name, Label string
	// length is the duration of the range, and tickInterval is the time between axis labels.
	length, tickInterval time.Duration
}

// chartRanges lists the time ranges. The first is the default.
var chartRanges = []chartRange{
	{"15m", "15 minutes", 15 * time.Minute, 5 * time.Minute},
	{"1h", "1 hour", time.Hour, 15 * time.Minute},
	{"6h", "6 hours", 6 * time.Hour, 2 * time.Hour},
	{"24h", "24 hours", 24 * time.Hour, 6 * time.Hour},
}

// selectedRange returns the range that a request selects, or the default.
func selectedRange(r *http.Request) chartRange {
	name := r.URL.Query().Get("range")
	return chartRanges[max(slices.IndexFunc(chartRanges, func(c chartRange) bool { return c.Name == name }), 0)]
}

// activityReport is the activity of the cluster or of one node. If the call failed, Activity is
// empty and Problem is the error, so that pages can still show the cluster's status.
type activityReport struct {
	*client.Activity
	Problem   string
	resources map[client.NodeID]*client.NodeResources
}

func newActivityReport(a *client.Activity, err error) activityReport {
	if err != nil {
		return activityReport{Activity: &client.Activity{}, Problem: errorMessage(err)}
	}
	report := activityReport{Activity: a, resources: make(map[client.NodeID]*client.NodeResources, len(a.Nodes))}
	for i := range a.Nodes {
		report.resources[a.Nodes[i].ID] = &a.Nodes[i]
	}
	return report
}

// clusterActivity returns the activity of all members. The caller must not modify the result, which
// is cached for all users. The cache bypasses no permission check: the caller has already fetched s
// as the current user, and status and activity require the same permission.
func (c *console) clusterActivity(ctx context.Context, s *client.Status, span chartRange) activityReport {
	return newActivityReport(c.activityCaches[span.Name].get(ctx, c.Now(), statusFingerprint(s),
		func(ctx context.Context) (*client.Activity, error) {
			return c.Cluster.Activity(ctx, client.ActivityScope{Range: span.length})
		}))
}

// chartSection is the data of a page's load charts and their time range selector.
type chartSection struct {
	Title    string
	Ranges   []chartRange
	Selected string // the Name of the selected range
	Charts   []chart
	Step     string // the time that one data point covers
	// Cluster is true if the charts sum several nodes.
	Cluster bool
	// Problem is the error that prevented the report.
	Problem string
	// Missing names the nodes that the charts omit, each with the reason.
	Missing string
}

func newChartSection(title string, a activityReport, span chartRange, s *client.Status) chartSection {
	return chartSection{
		Title: title, Ranges: chartRanges, Selected: span.Name, Charts: newCharts(a.Activity, span.tickInterval),
		Step: formatDuration(a.Step), Cluster: len(a.Nodes)+len(a.Missing) > 1, Problem: a.Problem,
		Missing: describeMissingNodes(a.Missing, s),
	}
}

// describeMissingNodes lists the nodes that did not report their activity, each with the likely reason.
func describeMissingNodes(names []string, s *client.Status) string {
	out := slices.SortedFunc(slices.Values(names), compareNames)
	for i, name := range out {
		reason := "no response"
		if n := findNode(s, name); n != nil && n.Liveness != client.Alive {
			reason = humanize.Liveness(n.Liveness)
		}
		out[i] = name + " (" + reason + ")"
	}
	return joinTruncated(out)
}
