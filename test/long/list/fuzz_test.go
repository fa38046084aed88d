package main

import (
	"strings"
	"testing"
	"testing/fstest"
)

func TestSelectFuzzTargets(t *testing.T) {
	fsys := fstest.MapFS{
		"a/a.go":        source("func FuzzNoTest() {}"),
		"a/a_test.go":   source("func FuzzX(*testing.F) {}; func FuzzXY(*testing.F) {}; func (T) Fuzz() {}"),
		"a/b/b_test.go": source("func FuzzX(*testing.F) {}; func TestX(*testing.T) {}"),
	}
	for selection, want := range map[string]string{
		"1/1":   "./a FuzzX, ./a FuzzXY, ./a/b FuzzX",
		"1/2":   "./a FuzzX, ./a FuzzXY",
		"2/2":   "./a/b FuzzX",
		"2/3":   "./a FuzzXY",
		"./a":   "./a FuzzX, ./a FuzzXY",
		"FuzzX": "./a FuzzX, ./a/b FuzzX",

		"0/2": "", "3/2": "", "1/0": "", "1/2x": "", "./c": "",
	} {
		got, err := selectFuzzTargets(fsys, selection)
		if strings.Join(got, ", ") != want || (err != nil) != (want == "") {
			t.Errorf("%s: got %q, %v; want %q", selection, got, err, want)
		}
	}
}
