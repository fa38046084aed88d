//go:build unix

package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/tools/spawn"
)

func caseNames(cases []featureCase) (names []string) {
	for _, c := range cases {
		names = append(names, c.name)
	}
	return names
}

func TestFeatureCases(t *testing.T) {
	cases := allFeatureCases()
	names := caseNames(cases)
	for i, c := range cases {
		if c.send == nil || slices.Index(names, c.name) != i {
			t.Errorf("%s lacks a call or is listed twice", c.name)
		}
		if i > 0 && c.kind < cases[i-1].kind {
			t.Errorf("%s runs after %s, want reads, feeds and then writes", c.name, cases[i-1].name)
		}
		if c.kind != writeCase && c.items > c.data.items/max(1, c.data.groups) {
			t.Errorf("%s reads more items than it can find", c.name)
		}
		if other := strings.Replace(c.name, "/siblings/", "/linear/", 1); c.kind == readCase && !slices.Contains(names, other) {
			t.Errorf("%s does not run in a linearizable bucket", c.name)
		}
	}
}

func TestFeatureCasesAreDocumented(t *testing.T) {
	readme, err := os.ReadFile("../README.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range features {
		if !bytes.Contains(readme, []byte("`"+f.name+"`")) {
			t.Errorf("README.md does not mention %s", f.name)
		}
	}
}

func TestSelectFeatureCases(t *testing.T) {
	for _, c := range []struct {
		patterns   string
		hasBackups bool
		want       string
	}{
		{"^go/.*/get/1x100B", false, "go/siblings/get/1x100B go/linear/get/1x100B"},
		{"PutItem/1x100B Query-page page", false, "dynamodb/Query-page/100x10KiB dynamodb/PutItem/1x100B"},
		{"go/linear/c.*/10x", false, "go/linear/count/10x100B"},
		{"go/linear/c.*/10x", true, "go/linear/count/10x100B go/linear/change-feed/10x100B"},
	} {
		cases, err := selectFeatureCases(strings.Fields(c.patterns), c.hasBackups)
		if got := strings.Join(caseNames(cases), " "); err != nil || got != c.want {
			t.Errorf("%+v: got %s, %v", c, got, err)
		}
	}
	if cases, err := selectFeatureCases(nil, true); err != nil || len(cases) != len(allFeatureCases()) {
		t.Errorf("without a pattern, got %d cases, %v", len(cases), err)
	}
}

func TestFixtureValues(t *testing.T) {
	for _, f := range []fixture{smallItems, largeItems, indexedItems, pageItems} {
		first, last := f.value(0), f.value(f.items-1)
		if len(first) != f.valueBytes || len(last) != f.valueBytes || bytes.Equal(first, last) {
			t.Errorf("%s: the values are equal or do not have %d bytes", f.name, f.valueBytes)
		}
		if f.isIndexed && !json.Valid(last) || !json.Valid([]byte(f.tableItem(f.key(1), 1))) {
			t.Errorf("%s: an item is not JSON", f.name)
		}
	}
}

func TestSliceOrder(t *testing.T) {
	got := fmt.Sprint(sliceOrder(2, 0), sliceOrder(2, 1), sliceOrder(1, 0), sliceOrder(1, 1))
	if want := "[0 1 1 0] [1 0 0 1] [0 0] [0 0]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestComparison(t *testing.T) {
	c := comparison{Title: "title", Limit: 1.1, Results: []caseResult{
		{Name: "outlier", Items: 10, Bytes: 2048, Micros: []float64{100, 900, 200}, BaseMicros: []float64{200, 300, 400}},
		{Name: "slower", Items: 1, Bytes: 100, Micros: []float64{120}, BaseMicros: []float64{100}},
		{Name: "alone", Items: 1, Bytes: 100, Micros: []float64{120}},
	}}
	for i, want := range []string{
		"outlier 200.0 20.0 100.0 300.0 0.50 0.50-3.00 yes",
		"slower 120.0 120.0 - 100.0 1.20 1.20-1.20 NO",
		"alone 120.0 120.0 -",
	} {
		if got := strings.Join(strings.Fields(c.row(c.Results[i])), " "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
	if got := c.misses(); len(got) != 1 || !strings.Contains(got[0], "slower") {
		t.Errorf("got the misses %q, want one for slower", got)
	}
}

// TestCallsCheckResponses checks that no HTTP or DynamoDB case measures an error, and that no read or batch
// measures an empty response.
func TestCallsCheckResponses(t *testing.T) {
	for _, status := range []int{http.StatusOK, http.StatusServiceUnavailable} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			w.WriteHeader(status)
			fmt.Fprint(w, "{}")
		}))
		defer server.Close()
		store := &featureStore{api: newAPIClient([]string{server.Listener.Addr().String()}, nil, 1)}
		for _, c := range allFeatureCases() {
			needsContent := c.kind != writeCase || strings.Contains(strings.ToLower(c.name), "batch")
			if strings.HasPrefix(c.name, "go/") || status == http.StatusOK && !needsContent {
				continue
			}
			if c.send(call{ctx: t.Context(), featureStore: store, input: c.input}) == nil {
				t.Errorf("%s accepts an empty response with the status %d", c.name, status)
			}
		}
	}
}

func TestScanPages(t *testing.T) {
	for _, c := range []struct {
		wanted, stored int
		wantLimits     string
	}{
		{10, 1000, "[10]"},
		{250, 1000, "[100 100 50]"},
		{250, 150, "[100 100]"},
	} {
		var limits []int
		left := c.stored
		err := call{input: input{items: c.wanted}}.scanPages(func(limit int, _ string) (int, string, error) {
			found := min(limit, left)
			limits, left = append(limits, limit), left-found
			return found, strings.Repeat("t", left), nil
		})
		if fmt.Sprint(limits) != c.wantLimits || (err == nil) != (c.stored >= c.wanted) {
			t.Errorf("%+v: got the limits %v, %v", c, limits, err)
		}
	}
}

func TestFailedCallEndsRun(t *testing.T) {
	s := &suite{opts: options{clients: 2, duration: time.Hour}, clusters: map[string]*spawn.Cluster{storeStarling: {}}}
	failing := featureCase{send: func(call) error { return errWrongValue }}
	_, err := s.measureRun(t.Context(), []*featureStore{{name: storeStarling}}, failing, sliceOrder(1, 0))
	if !errors.Is(err, errWrongValue) {
		t.Errorf("got %v, want %v", err, errWrongValue)
	}
}

func TestProcessCPUTime(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("the CPU clock requires Linux")
	}
	before, err1 := processCPUTime(os.Getpid())
	after, err2 := processCPUTime(os.Getpid())
	if err := errors.Join(err1, err2); err != nil || before <= 0 || after < before {
		t.Errorf("got %v and then %v, %v", before, after, err)
	}
}
