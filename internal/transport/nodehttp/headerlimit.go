package nodehttp

import "net/http"

// LimitHeaders makes maxBytes the only limit on the headers of a request to s. The default would also refuse
// more than 500 lines.
func LimitHeaders(s *http.Server, maxBytes int) {
	s.MaxHeaderBytes, s.MaxHeaderValueCount = maxBytes, maxBytes
}
