package node

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"

	"github.com/starling-db/starling/internal/security/tlsconn"
	"github.com/starling-db/starling/internal/transport/nodehttp"
)

// apiSecurityHeaders keep browsers from caching, executing or embedding a response.
var apiSecurityHeaders = http.Header{
	"Cache-Control":                {"no-store"},
	"Content-Security-Policy":      {"default-src 'none'; frame-ancestors 'none'; sandbox"},
	"Cross-Origin-Resource-Policy": {"same-origin"},
	"X-Content-Type-Options":       {"nosniff"},
}

// CheckOrigin sets the security and CORS headers of a response. It returns an HTTP status and an
// error if the request comes from a web page whose origin is not allowed. The check applies with TLS
// too, because browsers attach client certificates to cross-site requests.
//
// Checking the Origin header covers writes and cross-origin reads: a browser sends Origin with
// every write, and with a cross-origin read if the page can see the response. Checking the Host
// header covers DNS rebinding, which makes a read look same-origin but leaves the page's domain in
// Host.
func (b *APIBackend) CheckOrigin(w http.ResponseWriter, r *http.Request) (status int, err error) {
	h := w.Header()
	maps.Copy(h, apiSecurityHeaders)
	conn := tlsconn.FromContext(r.Context())
	if (conn == nil || !conn.UsesTLS) && !nodehttp.IsAllowedHost(r.Host, b.Hosts) {
		return http.StatusMisdirectedRequest, fmt.Errorf(
			"unrecognized host name %.100q: use the node's IP address or TLS, or add the name to --api-hosts", r.Host)
	}
	origin, site := r.Header.Get("Origin"), r.Header.Get("Sec-Fetch-Site")
	if origin == "" && (site == "" || site == "none" || site == "same-origin") {
		return 0, nil
	}
	if !slices.Contains(b.Config.APICORSOrigins, origin) {
		return http.StatusForbidden,
			errors.New("a web page can call this API only if its origin is listed in --api-cors-origins")
	}
	h.Set("Access-Control-Allow-Origin", origin)
	h.Set("Access-Control-Expose-Headers", "*")
	h.Set("Vary", "Origin")
	return 0, nil
}
