//go:build !go1.27

package nodehttp

import "net/http"

// LimitHeaders makes maxBytes the only limit on the headers of a request to s.
func LimitHeaders(s *http.Server, maxBytes int) { s.MaxHeaderBytes = maxBytes }
