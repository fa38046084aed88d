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
{"Action":"pass","Package":"p","Test":"TestPasses"}
{"Action":"fail","Package":"p","Test":"TestFails"}
{"Action":"output","Package":"p","Test":"TestSkips","Output":"    a_test.go:1: noise\n"}
{"Action":"output","Package":"p","Test":"TestSkips","Output":"    a_test.go:2: no Docker:\n"}
{"Action":"output","Package":"p","Test":"TestSkips","Output":"        not found\n"}
{"Action":"output","Package":"p","Test":"TestSkips","Output":"--- SKIP: TestSkips (0.00s)\n"}
{"Action":"skip","Package":"p","Test":"TestSkips"}
{"Action":"output","Package":"p","Test":"TestLong","Output":"    a_test.go:3: long test: run it without -short\n"}
{"Action":"skip","Package":"p","Test":"TestLong"}
{"Action":"output","Package":"p","Test":"TestHangs","Output":"panic: test timed out\n"}
{"Action":"fail","Package":"p"}
{"Action":"output","Package":"r","Output":"ok r\n"}
`
	const want = `not JSON
syntax error
note: 12 seeds
got 1, want 2
skipped: p TestSkips: a_test.go:2: no Docker: not found
panic: test timed out
ok r
interrupted
`
	var got strings.Builder
	if err := report(&got, strings.NewReader(events)); err != nil {
		t.Fatal(err)
	}
	if got.String() != want {
		t.Errorf("got:\n%s\nwant:\n%s", &got, want)
	}
}
