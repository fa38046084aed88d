package main

import (
	"strings"
	"testing"
)

func TestReport(t *testing.T) {
	const events = `not JSON
{"Action":"build-output","Output":"syntax error\n"}
{"Action":"output","Package":"p/q","Test":"TestHangs","Output":"interrupted\n"}
{"Action":"output","Package":"p","Test":"TestPasses","Output":"noise\n"}
{"Action":"output","Package":"p","Test":"TestPasses","Output":"note: 12 seeds\n"}
{"Action":"output","Package":"p","Test":"TestFails","Output":"got 1, want 2\n"}
{"Action":"output","Package":"p","Test":"TestFails","Output":"=== CONT  TestFails\n"}
{"Action":"output","Package":"p","Test":"TestFails","Output":"--- FAIL: TestFails (0.00s)\n"}
{"Action":"run","Package":"p","Test":"TestPasses","Time":"2000-01-01T00:00:00Z"}
{"Action":"cont","Package":"p","Test":"TestPasses","Time":"2000-01-01T00:00:10Z"}
{"Action":"pass","Package":"p","Test":"TestPasses","Time":"2000-01-01T00:00:12.5Z"}
{"Action":"fail","Package":"p","Test":"TestFails"}
{"Action":"output","Package":"p","Test":"TestSkips","Output":"    a_test.go:1: noise\n"}
{"Action":"output","Package":"p","Test":"TestSkips","Output":"    a_test.go:2: no Docker:\n"}
{"Action":"output","Package":"p","Test":"TestSkips","Output":"        not found\n"}
{"Action":"output","Package":"p","Test":"TestSkips","Output":"--- SKIP: TestSkips (0.00s)\n"}
{"Action":"skip","Package":"p","Test":"TestSkips"}
{"Action":"output","Package":"p","Test":"TestLong","Output":"    a_test.go:3: long test: select it with -run, and without -short\n"}
{"Action":"skip","Package":"p","Test":"TestLong"}
{"Action":"output","Package":"p","Test":"TestHangs","Output":"panic: test timed out\n"}
{"Action":"output","Package":"r","Output":"ok r\n"}
{"Action":"output","Package":"p","Output":"FAIL\tp\n"}
{"Action":"fail","Package":"p"}
`
	const want = `not JSON
syntax error
note: 12 seeds
failed: p TestFails
skipped: p TestSkips: a_test.go:2: no Docker: not found
ok r
--- FAIL: TestFails (0.00s)
got 1, want 2
panic: test timed out
FAIL	p
interrupted
`
	var got, times strings.Builder
	if err := report(&got, &times, strings.NewReader(events)); err != nil {
		t.Fatal(err)
	}
	if want := "    2.5 s  p TestPasses\n"; times.String() != want {
		t.Errorf("got the times %q, want %q", &times, want)
	}
	if got.String() != want {
		t.Errorf("got:\n%s\nwant:\n%s", &got, want)
	}
}
