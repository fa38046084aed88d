package httpapi

import (
	"cmp"
	"context"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/limit/inflight"
)

// historyProgressInterval is the time between progress events. Until the first event, an error still gets
// its own status.
const historyProgressInterval = 10 * time.Second

type historyEntryJSON struct {
	Change    client.ItemChange `json:"change"`
	Time      time.Time         `json:"time"`
	At        time.Time         `json:"at"`
	Versions  []versionJSON     `json:"versions"`
	Uncertain bool              `json:"uncertain"`
}

type historyNoticeJSON struct {
	Kind    string    `json:"kind"`
	From    time.Time `json:"from"`
	To      time.Time `json:"to"`
	Message string    `json:"message"`
}

// getItemAt reads an item from the archive. The client rejects the options that do not apply.
func (r *request) getItemAt(ctx context.Context) error {
	var at time.Time
	if err := r.parseTime("at", &at); err != nil {
		return err
	}
	if r.wait {
		return invalidf("at cannot be combined with wait")
	}
	past, err := r.client.GetAt(ctx, r.bucket, r.key, at, r.opts...)
	if err != nil {
		return err
	}
	if kinds := mapSlice(past.Notices, func(n client.HistoryNotice) string { return n.Kind }); len(kinds) > 0 {
		r.w.Header().Set("Starling-Notices", strings.Join(slices.Compact(kinds), ", "))
	}
	return r.sendItem(&client.Result{Versions: past.Versions})
}

// history sends an item's past as server-sent events, because reading it can outlast any request timeout.
func (r *request) history(ctx context.Context) error {
	var period client.HistoryOptions
	if err := cmp.Or(r.parseTime("since", &period.From), r.parseTime("until", &period.To)); err != nil {
		return err
	}
	r.setWriteDeadline(time.Time{}) // eventStream.send enforces its own limits
	stream := &eventStream{request: r, lock: make(chan struct{}, 1)}
	return stream.finish(stream.sendHistory(ctx, period))
}

func (s *eventStream) sendHistory(ctx context.Context, period client.HistoryOptions) error {
	r := s.request
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(r.node.Draining(), cancel)()
	lastSent := time.Now()
	send := func(name string, size int, data any) {
		var quota inflight.Reservation
		defer quota.Release()
		if r.reservePageMemory(ctx, &quota, size) != nil ||
			!s.send(size > largePageBytes, func(w io.Writer) { writeEvent(w, name, data) }) {
			cancel()
		}
		lastSent = time.Now()
	}
	progress := client.ArchiveProgress(func(bytes int64) {
		if time.Since(lastSent) >= historyProgressInterval {
			send("progress", 0, map[string]int64{"bytes_read": bytes})
		}
	})
	for event, err := range r.client.History(ctx, r.bucket, r.key, period, progress) {
		switch e, n := event.Entry, event.Notice; {
		case err != nil, ctx.Err() != nil: // the stream must not continue after an event was lost
			return cmp.Or(err, ctx.Err())
		case e != nil:
			send("entry", itemBytes(r.key, e.Versions),
				historyEntryJSON{e.Change, e.Time.UTC(), e.At.UTC(), newVersionsJSON(e.Versions, true), e.Uncertain})
		case n != nil:
			send("notice", 0, historyNoticeJSON{n.Kind, n.From.UTC(), n.To.UTC(), n.Message})
		default:
			send("end", 0, map[string]any{"until": event.Until.UTC(), "note": "changes within one second can be merged"})
		}
	}
	return nil
}

// parseTime parses an optional query parameter.
func (r *request) parseTime(name string, t *time.Time) (err error) {
	if !r.queryValues.Has(name) {
		return nil
	}
	text := r.queryValues.Get(name)
	if *t, err = time.Parse(time.RFC3339, text); err != nil || t.Unix() <= 0 {
		return invalidf("invalid %s %.100q: must be an RFC 3339 time, such as 2026-05-04T12:03:06Z", name, text)
	}
	return nil
}
