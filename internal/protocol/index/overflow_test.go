package index

import (
	"bytes"
	"encoding/json"
	"math/rand/v2"
	"slices"
	"testing"
)

// FirstEntry must agree with an enumeration of all combinations.
func TestFirstEntry(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	d := mustCompile(t, Extended, Field{"/0/*", String}, Field{"/1/*", String}, Field{"/2/*", String})
	words := []string{"", "a", "a\x00", "ab", "b"}
	word := func() string { return words[rng.IntN(len(words))] }
	bound := func() (b []byte) {
		for range rng.IntN(4) {
			b, _ = Extended.appendField(b, String, []byte(word()))
		}
		return append(b, word()...)
	}
	for range 5000 {
		var arrays [3][]string
		for i := range arrays {
			for range rng.IntN(5) {
				arrays[i] = append(arrays[i], word())
			}
		}
		value, _ := json.Marshal(arrays)
		r, key := Range{Start: bound(), End: bound(), Reverse: rng.IntN(2) == 0}, []byte(word())
		terms, _ := d.Terms(value, len(key))
		var want []byte
		for _, term := range terms {
			if entry := slices.Concat(term, key); r.Contains(entry) && (want == nil || r.Compare(entry, want) < 0) {
				want = entry
			}
		}
		if got := d.FirstEntry(value, key, r); !bytes.Equal(got, want) {
			t.Fatalf("%s from %q to %q (reverse: %t): got %q, want %q", value, r.Start, r.End, r.Reverse, got, want)
		}
	}
}
