package history

import (
	"context"
	"fmt"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

// maxEndTimeSkew bounds how far the end times of one server process's log objects can be out of order.
// For example, object 8 may end earlier than object 7, but by no more than maxEndTimeSkew.
const maxEndTimeSkew = time.Minute

// logsSince lists the log objects of a node whose end time is later than the given time.
func logsSince(ctx context.Context, s *store.Store, node [16]byte, since causal.HLC) (names []archive.Name, err error) {
	nodePrefix := fmt.Sprintf("%s/%x/", archive.KindLog, node)
	for after := ""; ; {
		first, err := nextLogName(ctx, s, nodePrefix, after)
		if err != nil || first == nil {
			return names, err
		}
		process := fmt.Sprintf("%s%016x", nodePrefix, first.ProcessID)
		start, err := searchLogStart(ctx, s, process+"/", since)
		if err != nil {
			return nil, err
		}
		for entry, err := range s.List(ctx, process+"/", start) {
			if err != nil {
				return nil, err
			}
			if n, ok := archive.ParseName(entry.Name); ok && n.End > since {
				names = append(names, n)
			}
		}
		after = process + "0" // "0" sorts right after "/", so the next listing skips this folder
	}
}

// searchLogStart returns an object name from which Store.List can start without missing any log
// object with End > since. The process argument is the folder that holds one server process's log.
// That folder may hold far more objects than the caller needs, so the function runs a binary search
// on the objects' sequence numbers.
func searchLogStart(ctx context.Context, s *store.Store, process string, since causal.HLC) (string, error) {
	since = archive.BoundaryBefore(since.Next().Time().Add(-maxEndTimeSkew))
	name := func(number int64) string { return fmt.Sprintf("%s%010d", process, number) }
	low, high := int64(0), int64(1<<32) // too large for sort.Search on 32-bit platforms
	for low < high {
		middle := (low + high) / 2
		n, err := nextLogName(ctx, s, process, name(middle))
		if err != nil {
			return "", err
		}
		if n == nil || n.End > since {
			high = middle
		} else {
			low = middle + 1
		}
	}
	return name(low), nil
}

// nextLogName returns the first valid object name that s.List(ctx, prefix, after) yields, or nil if
// there is none.
func nextLogName(ctx context.Context, s *store.Store, prefix, after string) (*archive.Name, error) {
	for entry, err := range s.List(ctx, prefix, after) {
		if err != nil {
			return nil, err
		}
		if n, ok := archive.ParseName(entry.Name); ok {
			return &n, nil
		}
	}
	return nil, nil
}
