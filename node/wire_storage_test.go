package node

import (
	"math"
	"testing"

	"github.com/starling-db/starling/node/config"
)

func TestDatabaseFileLimit(t *testing.T) {
	for _, c := range []struct {
		files  int
		memory config.Bytes
		want   int
	}{
		{1024, 0, 128}, {65536, 0, 8192}, {math.MaxInt32, 0, 131072},
		{1024, 1 << 30, 128}, {1 << 20, 1 << 30, 4096}, {1 << 20, 128 << 20, 1000},
	} {
		if got := databaseFileLimit(c.files, c.memory); got != c.want {
			t.Errorf("databaseFileLimit(%d, %v) = %d, want %d", c.files, c.memory, got, c.want)
		}
	}
}
