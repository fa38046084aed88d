package dynamodb

import (
	"testing"
)

func TestWideReads(t *testing.T) {
	for _, c := range []struct{ itemBytes, others, wantRounds int }{
		{100, maxWideReads - 1, 4}, {100, maxWideReads, 13}, {100_000, 0, 13},
	} {
		var w wideReads
		for range c.others {
			w.acquire(1, 0)
		}
		rounds := 0
		for read := 0; read < maxBatchReads; rounds++ {
			width, release := w.acquire(read, read*c.itemBytes)
			release()
			read += width
		}
		if rounds != c.wantRounds {
			t.Errorf("%+v: %d rounds", c, rounds)
		}
	}
}
