package console

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/encoding/shellquote"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// changesPage is the data of the Changes page, which shows the rebalance in progress or the plan
// for the staged topology changes.
type changesPage struct {
	*client.RingDescription
	Changes     []string // descriptions of the staged changes
	Plan        *client.RingPlan
	PlanProblem string // the error from computing Plan
	Members     []memberRow
	First, Last int    // row numbers of this page, counted from 1
	All         int    // total number of rows on all pages
	Previous    string // link to the previous page of members
	Next        string // link to the next page of members
	Events      []eventRow
	// MayChange is true if the console accepts form submissions from this browser.
	MayChange bool
	Nodes     []string // node names that the form suggests
}

// memberRow is one row of the member table. Now and After are the member's partition counts before
// and after the rebalance. Fetched and Left describe the data that it has streamed and still has to
// stream.
type memberRow struct {
	Name, Zone, Fetched, Left string
	Weight, Now, After        int
}

// eventRow is one row of the ring's change history.
type eventRow struct {
	Epoch               uint64
	Time, Kind, Changes string
}

func (c *console) loadChangesPage(r *http.Request) (pageLayout, string, error) {
	f := pageLayout{
		Title: "Topology changes", MenuPath: "/changes",
		Commands: []string{"starling cluster status", "starling cluster history"},
	}
	d, err := c.Cluster.DescribeRing(r.Context())
	if err != nil {
		return f, "", err
	}
	body := changesPage{RingDescription: d, MayChange: c.acceptsChangesFrom(r)}
	for _, change := range d.Staged {
		body.Changes = append(body.Changes, humanize.RingChange(change))
	}
	if len(d.Staged) > 0 && !d.Moving {
		f.Commands = []string{"starling cluster plan", "starling cluster apply"}
		if body.Plan, err = c.Cluster.PlanChanges(r.Context()); err != nil {
			body.PlanProblem = errorMessage(err)
		} else {
			for i := range body.Plan.ByN {
				group := &body.Plan.ByN[i]
				group.Nodes = sortedByName(group.Nodes, func(n client.PlannedNode) string { return n.Name })
			}
		}
	}
	members := sortedByName(d.Members, func(m client.RingMember) string { return m.Name })
	if d.Moving { // list the members with the most remaining work first
		slices.SortStableFunc(members, func(a, b client.RingMember) int {
			return cmp.Compare(remainingRanges(b), remainingRanges(a))
		})
	}
	from, to, previous, next := paginate(r.URL, len(members))
	body.First, body.Last, body.All, body.Previous, body.Next = from+1, to, len(members), previous, next
	for _, m := range members[from:to] {
		row := memberRow{Name: m.Name, Zone: m.Zone, Weight: m.Weight, Now: m.Partitions, After: m.NextPartitions}
		row.Fetched, row.Left = humanize.RebalanceProgress(m)
		body.Members = append(body.Members, row)
	}
	for _, e := range slices.Backward(d.History) {
		body.Events = append(body.Events, eventRow{e.Epoch, formatTimeToMinute(e.Time), humanize.RingEventKind(e),
			humanize.RingEvent(e)})
	}
	if f.Status = c.localStatus(r.Context()); f.Status != nil {
		for i := range f.Status.Nodes {
			body.Nodes = append(body.Nodes, f.Status.Nodes[i].Name)
		}
	}
	f.Body = body
	return f, "changes", nil
}

func remainingRanges(m client.RingMember) int {
	if m.Progress == nil {
		return 1 << 30 // unknown progress sorts first
	}
	return m.Progress.Ranges - m.Progress.RangesDone
}

// taskRow is one row of the task table. Took is the time that the task has run, and Done is its
// progress as text.
type taskRow struct {
	ID, Kind, Started, Took, Arguments, Done string
	State                                    badge
	Part, Whole                              int64 // completed and total work, for the progress bar
}

func newTaskRow(t *client.Task, now time.Time) taskRow {
	counter := humanize.ProgressCounter(t)
	row := taskRow{
		ID: t.ID, Kind: t.Kind, Started: formatTimeToMinute(t.Started),
		Arguments: cmp.Or(humanize.TaskArguments(t), "all data"),
		Done:      humanize.Counter(counter) + " " + humanize.CounterName(counter),
		Part:      counter.Done, Whole: counter.Total, State: badge{classInactive, t.State.String()},
	}
	end := t.Ended
	if end.IsZero() {
		end = now
	}
	row.Took = cmp.Or(formatDuration(end.Sub(t.Started)), "-")
	switch t.State {
	case client.TaskDone:
		row.State.Class = classOK
	case client.TaskRunning:
		row.State.Class = "move"
	case client.TaskFailed:
		row.State.Class = classCritical
	}
	return row
}

// taskList is the data of the Tasks page.
type taskList struct {
	MayChange      bool // true if this browser may submit the form that starts a repair
	Buckets        []string
	Rows           []taskRow
	Missing        string // names of the nodes that did not respond
	First, Last    int    // row numbers of this page, counted from 1
	All            int    // total number of rows on all pages
	Previous, Next string // links to the adjacent pages
}

func (c *console) loadTasksPage(r *http.Request) (pageLayout, string, error) {
	f := pageLayout{Title: "Tasks", MenuPath: "/tasks", Commands: []string{"starling task list"}}
	tasks, err := c.Cluster.Tasks(r.Context())
	if err != nil {
		return f, "", err
	}
	from, to, previous, next := paginate(r.URL, len(tasks.Tasks))
	body := taskList{
		First: from + 1, Last: to, All: len(tasks.Tasks), Previous: previous, Next: next,
		Missing: joinTruncated(slices.SortedFunc(slices.Values(tasks.Missing), compareNames)),
	}
	if body.MayChange = c.acceptsChangesFrom(r); body.MayChange {
		buckets, err := c.Cluster.ListBuckets(r.Context())
		if err != nil {
			return f, "", err
		}
		for _, b := range buckets {
			body.Buckets = append(body.Buckets, b.Name)
		}
	}
	for i := from; i < to; i++ {
		body.Rows = append(body.Rows, newTaskRow(&tasks.Tasks[i], c.Now()))
	}
	f.Body, f.Status = body, c.localStatus(r.Context())
	return f, "tasks", nil
}

// joinTruncated joins the first ten names and summarizes the rest as a count.
func joinTruncated(names []string) string {
	const maxNames = 10
	if len(names) <= maxNames {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:maxNames], ", "), len(names)-maxNames)
}

// taskPage is the data of a task's detail page.
type taskPage struct {
	taskRow
	MayCancel bool
	Error     string
	Counters  []labeledValue
	Parts     []subtaskRow // subtasks, such as the node pairs of a repair
	LeftOut   int          // number of subtasks that are not listed
}

// subtaskRow is one row of the subtask table.
type subtaskRow struct{ Nodes, Done, Error string }

func (c *console) loadTaskPage(r *http.Request) (pageLayout, string, error) {
	f := pageLayout{Title: "Task", MenuPath: "/tasks"}
	t, err := c.Cluster.Task(r.Context(), r.PathValue("id"))
	if err != nil {
		return f, "", err
	}
	f.Title, f.Commands = "Task "+t.ID, []string{"starling task show " + shellquote.Positional(t.ID)}
	body := taskPage{
		taskRow: newTaskRow(t, c.Now()), MayCancel: t.State == client.TaskRunning && c.acceptsChangesFrom(r),
		Error: t.Error, LeftOut: t.PartsLeftOut,
	}
	for _, counter := range t.Counters {
		body.Counters = append(body.Counters, labeledValue{humanize.CounterName(counter), humanize.Counter(counter)})
	}
	parts := slices.Clone(t.Parts)
	// List failed subtasks first.
	slices.SortStableFunc(parts, func(a, b client.TaskPart) int { return cmp.Compare(b.Error, a.Error) })
	body.LeftOut += max(len(parts)-rowsPerPage, 0)
	for _, p := range parts[:min(len(parts), rowsPerPage)] {
		body.Parts = append(body.Parts, subtaskRow{strings.Join(p.Nodes, " and "), humanize.Counters(p.Counters),
			p.Error})
	}
	f.Body, f.Status = body, c.localStatus(r.Context())
	return f, "task", nil
}
