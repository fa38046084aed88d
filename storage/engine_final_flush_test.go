package storage

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestFlushBeforeCloseSparesTheReplay(t *testing.T) {
	const items, valueBytes = 20, 5000
	for _, flush := range []bool{false, true} {
		fs := vfs.NewMem()
		s := openTestStore(t, fs)
		for i := range items {
			s.put(t, testLeafKey(i), s.newWrite(incompressible(valueBytes)))
		}
		if flush {
			s.FlushBeforeClose(t.Context())
		}
		mustClose(t, s)
		s = openTestStore(t, fs)
		if replayed := s.Metrics().BytesFlushed; (replayed < items*valueBytes/2) != flush {
			t.Errorf("flush %v: Open replayed %d bytes", flush, replayed)
		}
		if got := s.recountedLeaves(t)[testLeaf].Items; got != items {
			t.Errorf("flush %v: got %d items, want %d", flush, got, items)
		}
	}
}
