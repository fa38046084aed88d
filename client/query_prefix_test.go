package client

import "testing"

func TestBinaryPrefixBoundsTheRange(t *testing.T) {
	for prefix, want := range map[string]string{"\x80": "\x81", "\x01\x9c\xff": "\x01\x9d", "\xff": ""} {
		r := Range{Prefix: []byte(prefix)}
		if r.narrowToPrefix(); string(r.To) != want {
			t.Errorf("prefix %x: the upper bound is %x, want %x", prefix, r.To, want)
		}
	}
}
