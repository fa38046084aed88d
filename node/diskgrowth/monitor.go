package diskgrowth

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/storage"
)

const (
	sampleInterval = 5 * time.Second
	// The history is saved whenever an interval of at least saveInterval starts. The shorter scales
	// fill again within minutes of a restart.
	saveInterval  = 30 * time.Minute
	historyName   = "node/disk-growth"
	historyFormat = 1
)

// Options are the dependencies of a Monitor.
type Options struct {
	Store    *storage.Store
	Metadata *metadata.Manager
	Now      func() time.Time
	Logger   *slog.Logger
}

// Monitor records the history of the node's free space and bucket sizes.
type Monitor struct {
	opts    Options
	history atomic.Pointer[history] // immutable once published
}

// New returns a Monitor that has no history until Run is called.
func New(o Options) *Monitor {
	m := &Monitor{opts: o}
	m.history.Store(new(history))
	return m
}

// Run loads the saved history and extends it until ctx is done.
func (m *Monitor) Run(ctx context.Context) {
	if err := m.load(); err != nil {
		m.opts.Logger.Warn("failed to load the history of disk usage; starting a new one", "error", err)
	}
	for workers.Sleep(ctx, sampleInterval) {
		space := m.opts.Store.SpaceStats()
		if space.FreeBytes == 0 && !space.Full {
			continue // the free space is unknown
		}
		h := *m.history.Load()
		started := h.add(m.opts.Now(), int64(space.FreeBytes), sync.OnceValue(m.largestBuckets))
		m.history.Store(&h)
		if started < saveInterval || space.Full {
			continue
		}
		if err := m.save(&h); err != nil && ctx.Err() == nil {
			m.opts.Logger.Warn("failed to save the history of disk usage", "error", err)
		}
	}
}

// Forecast predicts when the disk will be full. It returns false if the disk is not filling up, or is
// already full.
func (m *Monitor) Forecast() (Forecast, bool) {
	space := m.opts.Store.SpaceStats()
	if space.Full || space.FreeBytes <= space.ReserveBytes {
		return Forecast{}, false
	}
	return m.history.Load().forecast(int64(space.FreeBytes - space.ReserveBytes))
}

// LargestBuckets returns the sizes of the node's 32 largest nonempty buckets as of the latest sample,
// largest first.
func (m *Monitor) LargestBuckets() []BucketSize {
	buckets := m.history.Load()[0][numIntervals-1].Buckets
	return slices.DeleteFunc(buckets[:], func(b BucketSize) bool { return b.Bytes == 0 })
}

// largestBuckets returns the current sizes of the nonempty buckets, largest first.
func (m *Monitor) largestBuckets() (sizes []BucketSize) {
	for _, b := range m.opts.Metadata.Snapshot().Buckets() {
		// Usage fails only if the store is closed or has failed.
		if u, err := m.opts.Store.Usage(b.ID); err == nil && u.Bytes > 0 {
			sizes = append(sizes, BucketSize{b.ID, u.Bytes})
		}
	}
	slices.SortStableFunc(sizes, func(a, b BucketSize) int { return cmp.Compare(b.Bytes, a.Bytes) })
	return sizes
}

func (m *Monitor) save(h *history) error {
	encoded, err := binary.Append([]byte{historyFormat}, binary.BigEndian, h)
	if err != nil {
		return err
	}
	return m.opts.Store.SetMeta(historyName, encoded)
}

func (m *Monitor) load() error {
	encoded, err := m.opts.Store.Meta(historyName)
	if err != nil || encoded == nil {
		return err
	}
	h := new(history)
	if want := 1 + binary.Size(h); len(encoded) != want {
		return fmt.Errorf("got %d bytes, expected %d", len(encoded), want)
	}
	if encoded[0] != historyFormat {
		return errors.New("unsupported format")
	}
	if _, err := binary.Decode(encoded[1:], binary.BigEndian, h); err != nil {
		return err
	}
	m.history.Store(h)
	return nil
}
