package nodehttp

import (
	"net/http"
	"reflect"
)

// LimitHeaders makes maxBytes the only limit on the headers of a request to s.
func LimitHeaders(s *http.Server, maxBytes int) {
	s.MaxHeaderBytes = maxBytes
	// Go 1.27 adds this field. Its default of 500 lines would refuse requests that Go 1.26 accepts.
	if count := reflect.ValueOf(s).Elem().FieldByName("MaxHeaderValueCount"); count.IsValid() {
		count.SetInt(int64(maxBytes))
	}
}
