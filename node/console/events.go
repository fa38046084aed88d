package console

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// maxListedEvents is the number of events on the overview and on a node's page.
const maxListedEvents = 8

// event is one row of the list of recent events.
type event struct {
	Time time.Time
	// Subject is the node, task or ring that the event concerns, and Link is the path of its page.
	Subject, Link string
	Message       string
	Warning       bool
}

// eventList is the data of a list of events, newest first.
type eventList struct {
	Events []event
	// Problem explains why the list may be incomplete.
	Problem string
}

// eventsPage is the data of the Events page. The changes of buckets have a list of their own, so that they
// cannot push the failures of nodes off the page.
type eventsPage struct {
	Cluster        eventList
	Buckets        []client.BucketEvent
	BucketsProblem string // explains why Buckets may be incomplete
}

func (c *console) loadEventsPage(r *http.Request) (pageLayout, string, error) {
	s, err := c.clusterStatus(r.Context())
	if err != nil {
		return pageLayout{}, "", err
	}
	a := c.clusterActivity(r.Context(), s, chartRanges[0])
	body := eventsPage{Cluster: c.clusterEvents(r.Context(), s, a, rowsPerPage)}
	if body.Cluster.Problem == "" && len(a.Missing) > 0 {
		body.Cluster.Problem = "no data from " + describeMissingNodes(a.Missing, s)
	}
	// This list is not cached, so that it shows a change that the user has just made.
	if changes, err := c.Cluster.Activity(r.Context(), client.ActivityScope{BucketEvents: true}); err != nil {
		body.BucketsProblem = errorMessage(err)
	} else if body.Buckets = changes.BucketEvents.Events; len(changes.BucketEvents.Missing) > 0 {
		body.BucketsProblem = "no data from " + describeMissingNodes(changes.BucketEvents.Missing, s)
	}
	return pageLayout{Title: "Events", MenuPath: "/events", Body: body, Status: s}, "events", nil
}

// clusterEvents returns up to limit of the latest events of nodes, the ring and tasks.
func (c *console) clusterEvents(ctx context.Context, s *client.Status, a activityReport, limit int) eventList {
	list := eventList{Events: nodeEvents(a.Events), Problem: a.Problem}
	if len(s.ClusterID) > 0 { // there is no ring before bootstrap
		more, err := c.eventsCache.get(ctx, c.Now(), statusFingerprint(s), c.loadRingAndTaskEvents)
		if err != nil {
			list.Problem = errorMessage(err)
		}
		list.Events = append(list.Events, more...)
	}
	slices.SortStableFunc(list.Events, func(a, b event) int { return b.Time.Compare(a.Time) })
	list.Events = list.Events[:min(len(list.Events), limit)]
	return list
}

func (c *console) loadRingAndTaskEvents(ctx context.Context) ([]event, error) {
	ring, err := c.Cluster.DescribeRing(ctx)
	if err != nil {
		return nil, err
	}
	tasks, err := c.Cluster.Tasks(ctx)
	if err != nil {
		return nil, err
	}
	return append(taskEvents(tasks.Tasks), ringEvents(ring.History)...), nil
}

func nodeEvents(all []client.NodeEvent) (events []event) {
	for _, e := range all {
		events = append(events, event{e.Time, e.Node, "/nodes/" + url.PathEscape(e.Node), e.Message, e.Warning})
	}
	return events
}

func ringEvents(history []client.RingEvent) (events []event) {
	for _, e := range slices.Backward(history) {
		message := "rebalance " + humanize.RingEventKind(e)
		if changes := humanize.RingEvent(e); changes != "" {
			message += ": " + changes
		}
		events = append(events, event{e.Time, "Ring", "/changes", message, e.Kind == client.MoveAborted})
	}
	return events
}

func taskEvents(tasks []client.Task) (events []event) {
	for i := range tasks {
		t := &tasks[i]
		subject, link := "Task "+t.ID, "/tasks/"+url.PathEscape(t.ID)
		if !t.Ended.IsZero() {
			events = append(events,
				event{t.Ended, subject, link, t.Kind + " " + t.State.String(), t.State == client.TaskFailed})
		}
		events = append(events, event{t.Started, subject, link, t.Kind + " started", false})
	}
	return events
}
