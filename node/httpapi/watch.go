package httpapi

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/limit/inflight"
	"github.com/starling-db/starling/internal/workers"
)

// keepaliveInterval is the time between keepalive lines on an event stream. These lines keep
// proxies from closing an idle stream, and detect clients that are gone.
const keepaliveInterval = 15 * time.Second

// watch sends a bucket's change feed as server-sent events. An error before the feed starts becomes
// an ordinary error response. A later error is sent as the final event.
func (r *request) watch(ctx context.Context) error {
	options, err := r.watchOptions()
	if err != nil {
		return err
	}
	var keepalive sync.WaitGroup
	defer keepalive.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var stream *eventStream
	for changes, err := range r.client.Watch(ctx, r.bucket, options) {
		if stream == nil {
			r.setWriteDeadline(time.Now().Add(r.timeout))
			if err != nil {
				return err
			}
			r.writeHeader(http.StatusOK, "text/event-stream")
			stream = &eventStream{request: r, lock: make(chan struct{}, 1)}
			if options.Beginning {
				// The feed starts with a scan of the bucket, which does not report deletions. If an
				// earlier scan was interrupted, the consumer may hold items that have been deleted
				// since. The reset event instructs it to discard all its items.
				writeEvent(r.w, "reset", jsonObject{})
			}
			keepalive.Go(func() {
				defer cancel()
				stream.keepAlive(ctx)
			})
		}
		if !stream.sendChanges(ctx, changes, err) {
			break
		}
	}
	return nil
}

// watchOptions parses the key prefix and the start of the feed. The Last-Event-ID header overrides
// the since parameter, because a browser's EventSource reconnects with its original URL.
func (r *request) watchOptions() (o client.WatchOptions, err error) {
	o.Prefix = r.page.Prefix
	switch since := cmp.Or(r.http.Header.Get("Last-Event-Id"), r.queryValues.Get("since")); since {
	case "":
	case "beginning":
		o.Beginning = true
	default:
		if o.From, err = time.Parse(time.RFC3339, since); err != nil || o.From.UnixMilli() <= 0 {
			return o, invalidf("invalid since or Last-Event-ID %.100q: must be a recent RFC 3339 time or beginning",
				since)
		}
	}
	return o, nil
}

// eventStream serializes the writes to an event stream.
type eventStream struct {
	request *request
	lock    chan struct{}
}

// send calls write and flushes its output. It returns false if the client is gone or too slow. The
// write callback can ignore errors, because Flush also reports any earlier write error.
func (s *eventStream) send(write func(io.Writer)) bool {
	s.lock <- struct{}{}
	defer func() { <-s.lock }()
	r := s.request
	r.setWriteDeadline(time.Now().Add(r.timeout))
	write(r.w)
	return http.NewResponseController(r.w).Flush() == nil
}

// keepAlive periodically sends a comment line, which clients of server-sent events ignore, until
// ctx is canceled or a write fails.
func (s *eventStream) keepAlive(ctx context.Context) {
	for workers.Sleep(ctx, keepaliveInterval) {
		if !s.send(func(w io.Writer) { fmt.Fprint(w, ": keepalive\n\n") }) {
			return
		}
	}
}

// sendChanges sends one result of Client.Watch, and reports whether the stream continues.
func (s *eventStream) sendChanges(ctx context.Context, changes client.Changes, err error) bool {
	size := 0
	for _, e := range changes.Events {
		size += itemBytes(e.Key, e.Versions)
	}
	var quota inflight.Reservation
	defer quota.Release()
	if err := cmp.Or(err, s.request.reservePageMemory(ctx, &quota, size)); err != nil {
		s.send(func(w io.Writer) { writeEvent(w, "problem", toProblem(err)) })
		return false
	}
	return s.send(func(w io.Writer) { writeChanges(w, changes) })
}

func writeChanges(w io.Writer, changes client.Changes) {
	for _, e := range changes.Events {
		writeEvent(w, "change", itemJSON{keyJSON: newKeyJSON(e.Key), Versions: newVersionsJSON(e.Versions, true)})
	}
	if !changes.Until.IsZero() {
		until := changes.Until.UTC().Format(time.RFC3339Nano)
		fmt.Fprintf(w, "id: %s\n", until)
		writeEvent(w, "checkpoint", jsonObject{"until": until})
	}
}

func writeEvent(w io.Writer, name string, data any) {
	fmt.Fprintf(w, "event: %s\ndata: ", name)
	_ = encodeJSON(w, data) // the flush in eventStream.send reports write errors
	fmt.Fprint(w, "\n")
}
