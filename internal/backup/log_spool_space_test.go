package backup

import (
	"errors"
	"math"
	"testing"

	"github.com/starling-db/starling/storage"
)

func TestSpoolAllowance(t *testing.T) {
	for _, test := range []struct {
		space         storage.SpaceStats
		waiting, want int64
	}{
		{storage.SpaceStats{FreeBytes: 900, ReserveBytes: 800}, 5000, 200},
		{storage.SpaceStats{}, 5000, math.MaxInt64},
		{storage.SpaceStats{FreeBytes: 799, ReserveBytes: 800, Full: true}, 0, 100},
		{storage.SpaceStats{FreeBytes: 799, ReserveBytes: 800, Full: true}, 70, 30},
		{storage.SpaceStats{FreeBytes: 210, ReserveBytes: 800, Full: true}, 0, 10},
		{storage.SpaceStats{ReserveBytes: 800, Full: true}, 0, -200},
	} {
		if got := availableSpoolBytes(test.space, test.waiting); got != test.want {
			t.Errorf("%+v: got %d", test, got)
		}
	}
}

// Clients fill the disk down to its reserve while a large segment is written.
func TestSpoolSharesFreeSpaceWithClients(t *testing.T) {
	const reserve, itemBytes = 1600, 10
	for clientBytes := range uint64(5 * itemBytes) {
		free := uint64(3 * reserve)
		allowance := newSpoolAllowance("/data", func() storage.SpaceStats {
			return storage.SpaceStats{FreeBytes: free, ReserveBytes: reserve, Full: free < reserve}
		}, 0)
		err := allowance.take(itemBytes)
		for ; err == nil && free >= itemBytes; err = allowance.take(itemBytes) {
			free -= itemBytes
			if free > reserve+clientBytes {
				free -= clientBytes
			}
		}
		if !errors.Is(err, storage.ErrDiskFull) || free < reserve*7/8 || free >= reserve*7/8+itemBytes {
			t.Errorf("clients write %d bytes per item: the spool stopped with %d bytes free: %v", clientBytes, free, err)
		}
	}
}
