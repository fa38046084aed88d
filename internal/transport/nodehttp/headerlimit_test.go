package nodehttp

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
)

func TestHeadersAreLimitedOnlyBySize(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	LimitHeaders(server.Config, 8<<10)
	server.Start()
	defer server.Close()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, server.URL, nil)
	if err != nil {
		t.Fatal(err)
	}
	request.Header["A"] = slices.Repeat([]string{"b"}, 1000)
	response, err := server.Client().Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		t.Errorf("1,000 header lines: got %s", response.Status)
	}
	if got := server.Config.MaxHeaderBytes; got != 8<<10 {
		t.Errorf("MaxHeaderBytes is %d, want %d", got, 8<<10)
	}
}
