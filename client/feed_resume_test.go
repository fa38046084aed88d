package client

import (
	"bytes"
	"testing"
)

func FuzzFeedScanPosition(f *testing.F) {
	f.Add(feedScanPosition{feedStartMs: 1000, scanToken: []byte("token")}.encode())
	f.Add([]byte{feedScanPositionFormat})
	f.Fuzz(func(t *testing.T, b []byte) {
		if p, ok := decodeFeedScanPosition(b); ok && !bytes.Equal(p.encode(), b) {
			t.Errorf("%x was decoded as %+v", b, p)
		}
	})
}
