package humanize

import (
	"testing"
	"time"

	"github.com/starling-db/starling/client"
)

func TestRebalanceProgress(t *testing.T) {
	streaming := func(bytesPerSecond uint64, limit string) client.MoveProgress {
		return client.MoveProgress{
			Ranges: 8, RangesDone: 2, Bytes: 1 << 30, BytesLeft: 3 << 30, TimeLeft: 3 * time.Minute,
			BytesPerSecond: bytesPerSecond, Limit: limit,
		}
	}
	rebuilding := func(r client.RebuildProgress) client.MoveProgress { return client.MoveProgress{Rebuild: &r} }
	for name, c := range map[string]struct {
		progress      client.MoveProgress
		fetched, left string
	}{
		"idle":        {client.MoveProgress{}, "-", "-"},
		"no rate yet": {streaming(0, ""), "2 of 8 ranges, 1.0 GiB", "about 3.0 GiB in 3m0s"},
		"streaming": {streaming(17<<20, "client_latency"), "2 of 8 ranges, 1.0 GiB",
			"about 3.0 GiB in 3m0s at 17.0 MiB/s, limited by client latency"},
		"a later release": {streaming(0, "quota"), "2 of 8 ranges, 1.0 GiB", "about 3.0 GiB in 3m0s, limited by quota"},
		"rebuild": {
			rebuilding(client.RebuildProgress{
				Partitions: 4, PartitionsFetched: 1, Bytes: 1 << 30, BytesLeft: 3 << 30, TimeLeft: time.Minute,
				BytesPerSecond: 50 << 20, Limit: "transfer_rate",
			}),
			"rebuild: 1 of 4 partitions, 1.0 GiB", "rebuild about 3.0 GiB in 1m0s at 50.0 MiB/s, limited by --transfer-rate",
		},
		"rebuild without an estimate": {rebuilding(client.RebuildProgress{Partitions: 4, Limit: "disk_space"}),
			"rebuild: 0 of 4 partitions, 0 B", "rebuild 4 partitions, waits for disk space"},
		"an owner is down": {rebuilding(client.RebuildProgress{Partitions: 4, PartitionsFetched: 4, Limit: "stalled"}),
			"rebuild: 4 of 4 partitions, 0 B", "compare with the other owners, waits for a source"},
	} {
		if fetched, left := RebalanceProgress(client.RingMember{Progress: &c.progress}); fetched != c.fetched || left != c.left {
			t.Errorf("%s: %q and %q, want %q and %q", name, fetched, left, c.fetched, c.left)
		}
	}
}
