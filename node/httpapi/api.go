// Package httpapi implements the HTTP API, which openapi.yaml specifies.
//
// Handlers call their node through the Go client and an in-process connection. Each call's context
// derives from the HTTP request, so the node authenticates, authorizes, admits and audits the call as
// if the caller had sent it to the client port. All callers share one client.Client; handlers must
// not use client features that combine the calls of different callers.
//
// To add a route, list it in routes.go, in openapi.yaml and in the rules of internal/security/auth.
package httpapi

import (
	"context"
	"net/http"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc/metadata"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/limit/inflight"
	"github.com/starling-db/starling/internal/protocol/callopts"
	"github.com/starling-db/starling/internal/transport/inprocess"
	"github.com/starling-db/starling/internal/transport/nodehttp"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/admission"
)

// responseGracePeriod is the extra time for sending a response after the request's deadline has passed.
const responseGracePeriod = 5 * time.Second

// api is the http.Handler of the HTTP API.
type api struct {
	node   *node.APIBackend
	client *client.Client
}

// New returns the HTTP API of a node. It is the value of node.Options.API.
func New(backend *node.APIBackend) http.Handler {
	return &api{node: backend, client: client.Gateway(backend.Conn)}
}

// request holds the state of one HTTP request.
type request struct {
	*api
	params
	w         http.ResponseWriter
	http      *http.Request
	route     *route               // nil until the request is routed
	bodyQuota inflight.Reservation // memory reserved for a large request body or scan response
	permit    admission.APIPermit
	hasQueued bool
	relay     callopts.Relay
	// contextWrites identifies the versions that the context in the response was made from.
	contextWrites []client.RequestID
}

// ServeHTTP implements http.Handler.
func (a *api) ServeHTTP(w http.ResponseWriter, httpRequest *http.Request) {
	r := &request{api: a, w: w, http: httpRequest}
	defer r.bodyQuota.Release()
	defer r.permit.Release()
	if err := r.serve(); err != nil {
		r.sendProblem(err)
	}
}

// serve handles the request. It either sends a response or returns an error for the caller to send.
func (r *request) serve() (err error) {
	if status, err := r.node.CheckOrigin(r.w, r.http); err != nil {
		return newProblem(status, reasonForbidden, "%v", err)
	}
	segments := splitPath(r.http.URL)
	if r.route, r.isPostForm = routeOf(r.http, segments); r.route == nil {
		return r.serveUnrouted(segments)
	}
	if err := r.node.CheckConnection(r.http); err != nil {
		return err
	}
	// Another cluster would also reject the caller's token, but that error would not make it fail over.
	if err := r.checkCluster(); err != nil {
		return err
	}
	ctx := callerContext(r.http)
	// Authenticate before reading the body, so that unauthenticated callers cannot reserve memory.
	if err := r.node.CheckAccess(ctx, r.route.pattern); err != nil {
		return err
	}
	if err := rejectTooLargeMarkers(r.http.Header); err != nil {
		return err
	}
	if err := r.parseParams(segments); err != nil {
		return err
	}
	if r.route.kind == streamRoute {
		return r.route.handle(r, ctx)
	}
	deadline := time.Now().Add(r.timeout)
	r.setWriteDeadline(deadline.Add(responseGracePeriod))
	ctx, cancel := context.WithDeadline(withSessionLimit(ctx, r), deadline)
	defer cancel()
	ctx, replies := inprocess.WithQuotaScope(ctx)
	defer replies.Release()
	if r.route.method == http.MethodDelete || strings.HasSuffix(r.route.pattern, "/batch/delete") {
		ctx = r.node.WithPacing(ctx)
	}
	if strings.HasSuffix(r.route.pattern, "/leases/{key}") {
		ctx = admission.WithLeasePriority(ctx)
	}
	ctx = admission.WithAPIPermit(ctx, &r.permit)
	if ctx, err = r.withRelay(ctx); err != nil {
		return err
	}
	if r.ignoresBody {
		if err := r.discardBody(deadline); err != nil {
			return err
		}
	}
	if !slices.Contains(r.route.allowedParams, "body") { // otherwise readBody waits
		if err := r.queueOnce(ctx, 0); err != nil {
			return err
		}
	}
	return r.route.handle(r, ctx)
}

// serveUnrouted answers OPTIONS requests, including CORS preflights, and rejects all others.
func (r *request) serveUnrouted(segments []string) error {
	methods := strings.Join(allowedMethods(segments), ", ")
	if methods == "" {
		return newProblem(http.StatusNotFound, reasonUnknownRoute,
			"unknown path: /v1/openapi.json lists the routes; a slash in a key must be encoded as %%2F")
	}
	if r.http.Method != http.MethodOptions {
		r.w.Header().Set("Allow", methods)
		return newProblem(http.StatusMethodNotAllowed, reasonUnknownRoute, "this path supports only %s", methods)
	}
	if postFormOf(r.http.URL, segments) != nil && findRoute(http.MethodPost, segments) == nil {
		methods += ", " + http.MethodPost
	}
	nodehttp.ServeOptions(r.w, r.http, methods)
	return nil
}

// callerContext returns the context for calls to the node. It derives from r's context, which
// identifies the connection, and carries the Authorization and Traceparent headers as gRPC
// metadata.
func callerContext(r *http.Request) context.Context {
	token, parent := r.Header["Authorization"], r.Header["Traceparent"]
	if token == nil && parent == nil {
		return r.Context()
	}
	return metadata.NewIncomingContext(r.Context(), metadata.MD{"authorization": token, "traceparent": parent})
}
