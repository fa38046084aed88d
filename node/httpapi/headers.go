package httpapi

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"net/http"

	"github.com/starling-db/starling/internal/protocol/sessiontoken"
)

// A proxy treats oversized response headers as a failure of the node. Three headers can grow: the
// causal context, the session token and the trace.

const (
	// implicitHeaderBytes covers the status line and the headers that net/http adds.
	implicitHeaderBytes = 140
	// nonSessionHeaderBytes is the space that a session must leave for the fixed headers and for a
	// shortened causal context with about 30 writers.
	nonSessionHeaderBytes = 2700
	// tooLargeMarker replaces a context or token that cannot fit. A request that sends it back is
	// rejected, whereas one that lacks the header would silently lose its protection.
	tooLargeMarker = "too-large"
)

// headerReductions lists the ways to shrink a header, least harmful first. Each function receives
// the header's value and the size that would fit.
var headerReductions = []struct {
	name   string
	reduce func(r *request, value string, size int) string
}{
	{"Starling-Context", (*request).shortenContext},
	{"Starling-Session", shrinkSession},
	{"Starling-Explain", truncateExplain},
}

// withSessionLimit keeps the request's session from listing more versions than fitHeaders can send.
func withSessionLimit(ctx context.Context, r *request) context.Context {
	limit := int(r.node.Config.APIHeaderBytes)
	if r.session == nil || limit == 0 {
		return ctx
	}
	return sessiontoken.WithSizeLimit(ctx, limit-nonSessionHeaderBytes)
}

// fitHeaders reduces the response headers to --api-header-bytes.
func (r *request) fitHeaders() {
	h := r.w.Header()
	limit := int(r.node.Config.APIHeaderBytes)
	if limit == 0 || headerBytes(h) <= limit {
		return
	}
	for _, step := range headerReductions {
		value := h.Get(step.name)
		if excess := headerBytes(h) - limit; excess > 0 && value != "" {
			h.Set(step.name, step.reduce(r, value, len(value)-excess))
		}
	}
	// The version is only informative, so it gives way to the context and the session.
	if headerBytes(h) > limit {
		h.Del("Starling-Version")
	}
	// Giving up the context is preferable, because a client can also get it from a JSON body.
	if headerBytes(h)-limit > max(len(h.Get("Starling-Context"))-len(tooLargeMarker), 0) {
		h.Set("Starling-Session", tooLargeMarker)
	}
	if headerBytes(h) > limit {
		h.Set("Starling-Context", tooLargeMarker)
	}
}

func headerBytes(h http.Header) int {
	size := implicitHeaderBytes
	for name, values := range h {
		for _, value := range values {
			size += len(name) + len(value) + len(": \r\n")
		}
	}
	return size
}

func (r *request) shortenContext(value string, size int) string {
	seen, err := parseContext(value)
	if err != nil || seen.IsZero() {
		return value
	}
	token := r.node.ShortenContext(r.bucket, r.key.Partition, r.key.Sort, seen.Bytes(), r.contextWrites...)
	if base64.RawURLEncoding.EncodedLen(len(token)) > size {
		// Only the dots then identify the oldest siblings, which is enough unless they were retried.
		token = r.node.ShortenContext(r.bucket, r.key.Partition, r.key.Sort, token)
	}
	return base64.RawURLEncoding.EncodeToString(token)
}

func shrinkSession(_ *request, value string, size int) string {
	token, err := sessiontoken.Parse(value)
	if err != nil { // the session is new
		return value
	}
	token.Shrink(size)
	return token.String()
}

// truncateExplain drops the last replicas of a trace, and then all other fields.
func truncateExplain(_ *request, value string, size int) string {
	var trace jsonObject
	_ = json.Unmarshal([]byte(value), &trace) // setExplainHeader has encoded it
	replicas, _ := trace["replicas"].([]any)
	trace["truncated"] = true
	for n := len(replicas) - 1; n >= 0; n-- {
		trace["replicas"] = replicas[:n]
		if text, _ := json.Marshal(trace); len(text) <= size {
			return string(text)
		}
	}
	return `{"truncated":true}`
}

// rejectTooLargeMarkers returns an error if a request has sent back tooLargeMarker.
func rejectTooLargeMarkers(h http.Header) error {
	switch tooLargeMarker {
	case h.Get("Starling-Session"):
		return newProblem(http.StatusBadRequest, "INVALID_SESSION",
			"the session token did not fit in the previous response: start a new session and join fewer tokens, "+
				"or raise --api-header-bytes")
	case h.Get("Starling-Context"):
		return newProblem(http.StatusBadRequest, "INVALID_CONTEXT",
			"the context did not fit in the previous response: read the item with format=json, "+
				"or raise --api-header-bytes")
	}
	return nil
}
