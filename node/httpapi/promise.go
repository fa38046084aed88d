package httpapi

import (
	"context"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/starling-db/starling/internal/protocol/callopts"
	"github.com/starling-db/starling/internal/transport/nodehttp"
	"github.com/starling-db/starling/node/admission"
)

// A caller that sends Starling-Promise must know of every attempt of its write. Proxies repeat a PUT or DELETE whose
// connection has failed, but no POST with a body, so the writes that can promise also have a POST form.

// maxIgnoredBodyBytes limits the body of a request with ignore_body.
const maxIgnoredBodyBytes = 1 << 10

// routeOf returns the route of a request, or nil if there is none. A POST form has the very route that it stands for, and
// thereby its permission rule and its class in admission control.
func routeOf(r *http.Request, segments []string) (rt *route, isPostForm bool) {
	if r.Method == http.MethodPost {
		if rt := postFormOf(r.URL, segments); rt != nil {
			return rt, true
		}
	}
	return findRoute(r.Method, segments), false
}

// postFormOf returns the route that the query parameter method selects, or nil if it selects none with a POST form.
func postFormOf(u *url.URL, segments []string) *route {
	if !strings.Contains(u.RawQuery, "method=") {
		return nil
	}
	if methods := u.Query()["method"]; len(methods) == 1 {
		if rt := findRoute(methods[0], segments); rt != nil && rt.hasPostForm {
			return rt
		}
	}
	return nil
}

// discardBody reads the body of a request with ignore_body, and leaves a request without one.
func (r *request) discardBody(deadline time.Time) error {
	_, err := nodehttp.ReadBody(r.w, r.http, nodehttp.BodyOptions{Deadline: deadline, MaxBytes: maxIgnoredBodyBytes})
	emptied := *r.http // net/http still uses the original
	emptied.Body, emptied.ContentLength = http.NoBody, 0
	r.http = &emptied
	return r.bodyError(err)
}

// withRelay returns a context in which the client passes on the caller's promise, and reports the node's Settle.
func (r *request) withRelay(ctx context.Context) (context.Context, error) {
	if r.route.kind != writeRoute || !slices.Contains(r.route.allowedParams, "Starling-Promise") {
		return ctx, nil
	}
	if r.expiresMillis != 0 && r.requestID.IsZero() && slices.Contains(r.route.allowedParams, "Idempotency-Key") {
		return nil, promiseWithoutID("an Idempotency-Key")
	}
	r.relay.ExpiresMillis = r.expiresMillis
	r.relay.BeforeWait = func() { admission.ReleaseAdaptivePermit(ctx) } // the wait is no sign of load
	return callopts.WithRelay(ctx, &r.relay), nil
}

func promiseWithoutID(missing string) error {
	return invalidf("Starling-Promise requires %s, by which the node recognizes the other attempts", missing)
}

func (r *request) setSettleHeader() {
	if now, offset, ok := r.relay.Settle(); ok {
		r.w.Header().Set("Starling-Settle", strconv.FormatInt(now, 10)+", "+strconv.FormatInt(offset, 10))
	}
}
