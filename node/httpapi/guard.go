package httpapi

import (
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/starling-db/starling/internal/nodehttp"
	"github.com/starling-db/starling/internal/security/tlsconn"
)

// securityHeaders keep browsers from caching, executing or embedding a response.
var securityHeaders = http.Header{
	"Cache-Control":                {"no-store"},
	"Content-Security-Policy":      {"default-src 'none'; frame-ancestors 'none'; sandbox"},
	"Cross-Origin-Resource-Policy": {"same-origin"},
	"X-Content-Type-Options":       {"nosniff"},
}

func setSecurityHeaders(h http.Header) { maps.Copy(h, securityHeaders) }

// checkHostAndOrigin rejects requests from web pages whose origin is not allowed, and sets the CORS
// headers for the others. It applies with TLS too, because browsers attach client certificates to
// cross-site requests.
//
// A browser sends Origin with every write and every cross-origin read whose response a page can see.
// DNS rebinding makes a read same-origin, but its Host header then names the page's domain.
func (r *request) checkHostAndOrigin() error {
	conn := tlsconn.FromContext(r.http.Context())
	if (conn == nil || !conn.UsesTLS) && !nodehttp.AllowedHost(r.http.Host, r.node.Hosts) {
		return newProblem(http.StatusMisdirectedRequest, reasonForbidden,
			"unrecognized host name %.100q: use the node's IP address or TLS, or add the name to --api-hosts",
			r.http.Host)
	}
	origin, site := r.http.Header.Get("Origin"), r.http.Header.Get("Sec-Fetch-Site")
	if origin == "" && (site == "" || site == "none" || site == "same-origin") {
		return nil
	}
	if !slices.Contains(r.node.Config.APICORSOrigins, origin) {
		return newProblem(http.StatusForbidden, reasonForbidden,
			"a web page can call this API only if its origin is listed in --api-cors-origins")
	}
	h := r.w.Header()
	h.Set("Access-Control-Allow-Origin", origin)
	h.Set("Access-Control-Expose-Headers", "*")
	h.Set("Vary", "Origin")
	return nil
}

// serveUnrouted answers OPTIONS requests, including CORS preflights, and rejects all others.
func (r *request) serveUnrouted(segments []string) error {
	methods := strings.Join(allowedMethods(segments), ", ")
	if methods == "" {
		return newProblem(http.StatusNotFound, reasonUnknownRoute,
			"unknown path: /v1/openapi.json lists the routes; a slash in a key must be encoded as %%2F")
	}
	h := r.w.Header()
	h.Set("Allow", methods)
	if r.http.Method != http.MethodOptions {
		return newProblem(http.StatusMethodNotAllowed, reasonUnknownRoute, "this path supports only %s", methods)
	}
	if r.http.Header.Get("Origin") != "" {
		h.Set("Access-Control-Allow-Methods", methods)
		h.Set("Access-Control-Allow-Headers", "Authorization, *") // the wildcard excludes Authorization
		h.Set("Access-Control-Max-Age", "600")
	}
	return r.sendStatus(http.StatusNoContent)
}
