package httpapi

import (
	"cmp"
	"encoding/json"
	"io"
	"net/http"
	"strconv"
	"time"

	"github.com/starling-db/starling/client"
)

// The send methods always return nil, so that a handler can end with, for example, "return
// r.sendJSON(...)". They ignore write errors, which cannot be reported to the client.

// writeHeader starts the response. Every response passes through it.
func (r *request) writeHeader(status int, contentType string) {
	r.permit.Release()
	if contentType != "" {
		r.w.Header().Set("Content-Type", contentType)
	}
	if r.session != nil {
		r.w.Header().Set("Starling-Session", cmp.Or(r.session.Token(), newSessionMarker))
	}
	if status == http.StatusOK {
		r.setSettleHeader()
	}
	r.fitHeaders()
	r.w.WriteHeader(status)
}

func (r *request) sendStatus(status int) error {
	r.writeHeader(status, "")
	return nil
}

// sendValue sends a stored value. Its content type is fixed, so that browsers never interpret it.
func (r *request) sendValue(value []byte) error {
	r.w.Header().Set("Content-Length", strconv.Itoa(len(value)))
	r.writeHeader(http.StatusOK, "application/octet-stream")
	_, _ = r.w.Write(value)
	return nil
}

func (r *request) sendJSON(status int, body any) error {
	r.writeHeader(status, "application/json")
	_ = encodeJSON(r.w, body)
	return nil
}

// sendWriteResult sends the result of a write, or returns its error.
func (r *request) sendWriteResult(w *client.Written, err error) error {
	if err != nil {
		return err
	}
	r.setWriteResultHeaders(w)
	return r.sendJSON(http.StatusOK, newWriteResultJSON(w))
}

func (r *request) setWriteResultHeaders(w *client.Written) {
	if !w.Context.IsZero() {
		r.setCausalContextHeader(w.Context)
		r.contextWrites = []client.RequestID{w.RequestID}
	}
	r.setExplainHeader(w.Explain)
}

func (r *request) setCausalContextHeader(c client.Context) {
	r.w.Header().Set("Starling-Context", formatContext(c))
}

// setExplainHeader puts the coordinator's trace x in a response header, unless x is nil. The trace cannot
// go in the body, which may be a raw value.
func (r *request) setExplainHeader(x *client.Explain) {
	if x != nil {
		trace, _ := json.Marshal(newExplainJSON(x)) // strings and integers always encode
		r.w.Header().Set("Starling-Explain", string(trace))
	}
}

func (r *request) setWriteDeadline(t time.Time) {
	// This fails only on a broken connection, on which the next write fails too.
	_ = http.NewResponseController(r.w).SetWriteDeadline(t)
}

// encodeJSON writes v as one line.
func encodeJSON(w io.Writer, v any) error {
	encoder := json.NewEncoder(w)
	encoder.SetEscapeHTML(false) // escaping can make a value six times as large
	return encoder.Encode(v)
}
