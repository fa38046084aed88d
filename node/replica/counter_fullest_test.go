package replica

import (
	"testing"
	"time"

	"github.com/starling-db/starling/storage"
)

func TestFullestCounter(t *testing.T) {
	var f fullestCounter
	now := time.Unix(1, 0)
	for _, step := range []struct {
		name, sort    string
		after         time.Duration
		writers, want int
	}{
		{"a small counter", "a", 0, 1000, 0},
		{"a large counter", "a", 0, 3000, 3000},
		{"a smaller one", "b", 0, 2000, 3000},
		{"a larger one", "b", 0, 4000, 4000},
		{"it shrinks", "b", 0, 3500, 3500},
		{"it is no longer written", "a", counterSampleLifetime, 3000, 3000},
		{"all writers are folded", "a", 0, 1, 0},
	} {
		now = now.Add(step.after)
		f.record(storage.Key{Bucket: 1, Sort: []byte(step.sort)}, step.writers, now)
		if got := f.load(now).writers; got != step.want {
			t.Errorf("%s: got %d writers, want %d", step.name, got, step.want)
		}
	}
}
