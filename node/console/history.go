package console

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// Limits of a History page: its states, the siblings of each state, and its notices.
const (
	maxHistoryEntries  = 25
	maxHistorySiblings = 4
	maxHistoryNotices  = 10
)

// historyPeriod is a selectable length of a history. Name is its value in the period query parameter.
type historyPeriod struct {
	Name, Label string
	length      time.Duration
}

// historyPeriods lists the lengths. The first is the default, as in the CLI.
var historyPeriods = []historyPeriod{
	{"1h", "1 hour", time.Hour}, {"24h", "24 hours", 24 * time.Hour}, {"7d", "7 days", 7 * 24 * time.Hour},
}

// historyPage is the data of the page that lists the past states of an item, newest first.
type historyPage struct {
	Bucket, Key, Sort string     // previews
	Item              *link      // leads to the item's page
	Params            url.Values // the parameters that identify the item
	Periods           []historyPeriod
	Period, To        string // the user's input
	Entries           []historyEntry
	Notices           []string
	MoreNotices       int   // the number of notices that are not shown
	Earlier           *link // leads to the changes that did not fit; nil if there are none
	Problem           string
}

// historyEntry is one state of an item. At is the first second of the state, in the form that the CLI takes.
type historyEntry struct {
	Change, Time, At string
	Uncertain        bool
	Values           []versionView
	Older            int    // the number of older siblings that are not shown
	Command          string // prints the state; set only if the page cannot show all of it
	changedAt        time.Time
}

// loadHistoryPage loads the History page. The history is not part of the item's page, because it needs the
// manage permission, and because a node reads the bucket's whole log since a full backup to find it.
func (c *console) loadHistoryPage(r *http.Request) (pageLayout, string, error) {
	f := pageLayout{Title: "History", MenuPath: "/key"}
	b, err := c.findBucket(r.Context(), r.Form)
	if err != nil && !errors.Is(err, errNotFound) { // a dropped bucket still has a history
		return f, "", err
	}
	bucket, codecs := r.Form.Get("bucket"), c.keyCodecsOf(b)
	key, keyErr := codecs.parse(r.Form)
	period, periodErr := parseHistoryPeriod(r.Form, c.Now())
	if err := cmp.Or(keyErr, periodErr); err != nil {
		return f, "", err
	}
	params := codecs.params(bucket, key)
	body := &historyPage{
		Bucket: bucket, Key: codecs.Partition.preview(key.Partition), Item: newLink("Current value", "/key", params),
		Params: params, Periods: historyPeriods, Period: r.Form.Get("period"), To: r.Form.Get("to"),
	}
	if len(key.Sort) > 0 {
		body.Sort = codecs.Sort.preview(key.Sort)
	}
	command := func(verb string, flags ...string) string {
		return itemCommand(verb, bucket, codecs.arguments(key), nil, flags...)
	}
	flags := []string{"--from", formatSecond(period.From)}
	if !period.To.IsZero() {
		flags = append(flags, "--to", formatSecond(period.To))
	}
	f.Body, f.Commands = body, []string{command("history", flags...)}
	err = c.readHistory(r.Context(), body, key, period, func(at string) string { return command("get", "--at", at) })
	if isUnauthenticated(err) {
		return f, "", err
	}
	if err != nil {
		// The states arrive oldest first, so a partial list would present an old state as the latest.
		body.Entries, body.Earlier, body.Problem, f.Code = nil, nil, errorMessage(err), httpStatus(err)
		if isPastDeadline(r.Context()) {
			body.Problem = fmt.Sprintf("Reading the archive takes longer than %v. Choose a shorter period, "+
				"or run the command below, which has no time limit.", requestTimeout)
		}
	}
	return f, "history", nil
}

// parseHistoryPeriod parses the parameters "period" and "to".
func parseHistoryPeriod(input url.Values, now time.Time) (period client.HistoryOptions, err error) {
	name := cmp.Or(input.Get("period"), historyPeriods[0].Name)
	i := slices.IndexFunc(historyPeriods, func(p historyPeriod) bool { return p.Name == name })
	if i < 0 {
		return period, formError(fmt.Sprintf("invalid parameter period=%.100q: must be 1h, 24h or 7d", name))
	}
	if to := input.Get("to"); to != "" {
		if period.To, err = time.Parse(time.RFC3339, to); err != nil {
			return period, formError(fmt.Sprintf("invalid time %.100q: must look like 2026-05-04T12:03:00Z", to))
		}
	}
	period.From = cmp.Or(period.To, now).Add(-historyPeriods[i].length)
	return period, nil
}

// readHistory fills in the page's entries and notices. It holds only the latest entries in memory.
// getCommand returns the command that prints the item's state at a time.
func (c *console) readHistory(
	ctx context.Context, p *historyPage, key client.Key, period client.HistoryOptions, getCommand func(at string) string,
) error {
	isFull := false
	for event, err := range c.Cluster.History(ctx, p.Bucket, key, period) {
		switch {
		case err != nil:
			return err
		case event.Notice != nil && len(p.Notices) == maxHistoryNotices:
			p.MoreNotices++
		case event.Notice != nil:
			p.Notices = append(p.Notices, formatHistoryNotice(event.Notice))
		case event.Entry != nil:
			p.Entries = slices.Insert(p.Entries, 0, newHistoryEntry(event.Entry, getCommand))
			if len(p.Entries) > maxHistoryEntries {
				p.Entries, isFull = p.Entries[:maxHistoryEntries], true
			}
		}
	}
	if isFull {
		params := maps.Clone(p.Params)
		params.Set("period", p.Period)
		params.Set("to", formatSecond(p.Entries[maxHistoryEntries-1].changedAt))
		p.Earlier = newLink("Earlier changes", "/history", params)
	}
	return nil
}

func newHistoryEntry(e *client.HistoryEntry, getCommand func(at string) string) historyEntry {
	values := slices.DeleteFunc(e.Versions, func(v client.Version) bool { return v.Tombstone })
	entry := historyEntry{
		Change: string(e.Change), Time: humanize.Time(e.Time), At: formatSecond(e.At), Uncertain: e.Uncertain,
		Older: max(len(values)-maxHistorySiblings, 0), changedAt: e.Time,
	}
	values = values[entry.Older:]
	for _, v := range values {
		entry.Values = append(entry.Values, newVersionView(v, maxValueBytesPerPage/maxHistoryEntries/len(values)))
	}
	if entry.Older > 0 || slices.ContainsFunc(entry.Values, func(v versionView) bool { return v.Cut }) {
		entry.Command = getCommand(entry.At)
	}
	return entry
}

func formatHistoryNotice(n *client.HistoryNotice) string {
	if n.From.IsZero() {
		return n.Message
	}
	return fmt.Sprintf("From %s to %s (%s): %s", formatSecond(n.From), formatSecond(n.To), n.Kind, n.Message)
}

// HasLongKey reports whether the page's form must be posted; see maxLinkBytes.
func (p *historyPage) HasLongKey() bool { return p.Item.Fields != nil }

// formatSecond formats t as the CLI's time flags take it, rounded down to a second.
func formatSecond(t time.Time) string { return t.UTC().Format(time.RFC3339) }
