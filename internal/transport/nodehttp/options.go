package nodehttp

import "net/http"

// ServeOptions answers an OPTIONS request, which may be a CORS preflight, for a path that supports
// the given comma-separated methods. The caller must have checked the request's origin.
func ServeOptions(w http.ResponseWriter, r *http.Request, methods string) {
	h := w.Header()
	h.Set("Allow", methods)
	if r.Header.Get("Origin") != "" {
		h.Set("Access-Control-Allow-Methods", methods)
		h.Set("Access-Control-Allow-Headers", "Authorization, *") // the wildcard excludes Authorization
		h.Set("Access-Control-Max-Age", "600")
	}
	w.WriteHeader(http.StatusNoContent)
}
