package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/history"
)

const (
	// loadBucket holds the items that are removed later, and keptBucket one in keptOneIn that stay.
	loadBucket, keptBucket = "load", "kept"
	keptOneIn              = 16
	numLoadPartitionKeys   = 64
	numLoadWriters         = 4
	loadCallTimeout        = 3 * time.Second
)

// largeLoad writes and removes the large values of a plan with scarcity. They would make the history
// too large, so it has its own record of them. Each item is written once.
type largeLoad struct {
	*Scarcity
	db    *client.Client
	items []loadItem
}

type loadItem struct {
	bucket string
	key    client.Key
	// putEnd is zero if the put was never sent.
	putEnd       time.Time
	acknowledged bool
	// sloppyContext is the put's context if a fallback acknowledged it. A read can miss such a put while
	// its owners are full, and so can a delete without a context.
	sloppyContext client.Context
}

func (it loadItem) String() string {
	return fmt.Sprintf("%s/%s/%s", it.bucket, it.key.Partition, it.key.Sort)
}

// openLoad creates the buckets of the load and its client, in the first region.
func (r *run) openLoad() error {
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	options := append(r.c.clientOptions(0), client.RandomFrom(newSeededReader(r.plan.rng("load"))))
	db, err := client.Open(ctx, []string{r.c.members[0].cfg.ClientAddr, r.c.members[1].cfg.ClientAddr}, options...)
	if err != nil {
		return err
	}
	l := &largeLoad{Scarcity: r.plan.Scarcity, db: db}
	for _, name := range []string{loadBucket, keptBucket} {
		b := l.Bucket
		b.Name = name
		if _, _, err := db.CreateBucket(ctx, b); err != nil {
			return errors.Join(err, db.Close())
		}
	}
	for i := range l.LoadBytes / l.ValueBytes {
		it := loadItem{bucket: loadBucket, key: client.NewKey(fmt.Sprint("p", i%numLoadPartitionKeys), fmt.Sprint(i))}
		if i%keptOneIn == 0 {
			it.bucket, it.key.Partition = keptBucket, it.key.Sort
		}
		l.items = append(l.items, it)
	}
	r.load = l
	return nil
}

// value returns an item's value, which cannot be compressed.
func (l *largeLoad) value(it loadItem) []byte {
	var seed [32]byte
	copy(seed[:], it.key.Sort)
	value := make([]byte, l.ValueBytes)
	_, _ = rand.NewChaCha8(seed).Read(value) // never fails
	return value
}

// write puts the items until ctx is done. On small disks, it spreads them over most of the workload.
func (l *largeLoad) write(ctx context.Context) {
	var pause time.Duration
	if l.DiskBytes != nil {
		pause = scarceWorkloadDuration / 2 * numLoadWriters / time.Duration(len(l.items))
	}
	_ = sleep(ctx, l.LoadStart) // the writers stop if ctx has ended
	var next atomic.Int64
	var writers sync.WaitGroup
	for range numLoadWriters {
		writers.Go(func() {
			for i := next.Add(1) - 1; i < int64(len(l.items)) && sleep(ctx, pause) == nil; i = next.Add(1) - 1 {
				l.putUntilStored(ctx, &l.items[i])
			}
		})
	}
	writers.Wait()
}

// putUntilStored repeats a rejected put on a thin link. A node can crash during the cut, and a run without a
// backlog would compare only the sessions' traffic with that of an idle cluster.
func (l *largeLoad) putUntilStored(ctx context.Context, it *loadItem) {
	for {
		err := l.put(it)
		mayBeStored := err == nil || errors.Is(err, client.ErrOutcomeUnknown)
		if mayBeStored || l.LinkBytesPerSecond == 0 || sleep(ctx, 500*time.Millisecond) != nil {
			return
		}
	}
}

func (l *largeLoad) put(it *loadItem) error {
	options := []client.CallOption{client.Timeout(loadCallTimeout)}
	if l.LinkBytesPerSecond > 0 {
		options = append(options, client.W(client.LocalQuorum))
	}
	if l.Removal == Expiry && it.bucket == loadBucket {
		options = append(options, client.TTL(loadTTL))
	}
	written, err := l.db.Put(context.Background(), it.bucket, it.key, l.value(*it), options...)
	it.putEnd, it.acknowledged = time.Now(), err == nil
	if err == nil && written.Fallbacks > 0 {
		it.sloppyContext = written.Context
	}
	return err
}

// removalSteps returns the calls that remove the items of loadBucket. Each can be repeated.
func (l *largeLoad) removalSteps() (steps []func(context.Context) error) {
	switch l.Removal {
	case Deletes:
		for _, it := range l.items {
			if it.bucket == loadBucket && !it.putEnd.IsZero() {
				steps = append(steps, func(ctx context.Context) error {
					_, err := l.db.Delete(ctx, loadBucket, it.key)
					return err
				})
			}
		}
	case RangeDeletes:
		for _, it := range l.items[:min(len(l.items), numLoadPartitionKeys)] {
			steps = append(steps, func(ctx context.Context) error {
				_, err := l.db.DeleteRange(ctx, loadBucket, it.key.Partition, client.RangeDelete{})
				return err
			})
		}
	case BucketDrop:
		steps = append(steps, func(ctx context.Context) error { return l.db.DropBucket(ctx, loadBucket) })
	}
	for _, it := range l.items {
		if (l.Removal == Deletes || l.Removal == RangeDeletes) && it.bucket == loadBucket && !it.sloppyContext.IsZero() {
			steps = append(steps, func(ctx context.Context) error {
				_, err := l.db.Delete(ctx, loadBucket, it.key, client.WithContext(it.sloppyContext))
				return err
			})
		}
	}
	return steps
}

// keptBytes returns the most that one node can hold of the items that are not removed.
func (l *largeLoad) keptBytes() (total int64) {
	for _, it := range l.items {
		if it.bucket == keptBucket && !it.putEnd.IsZero() {
			total += int64(l.ValueBytes)
		}
	}
	return total
}

// excuse returns the reason why an item cannot be verified, if any.
func (l *largeLoad) excuse(it loadItem) history.Excuse {
	switch {
	case !it.acknowledged:
		return "not acknowledged"
	case it.bucket == loadBucket && l.Removal == BucketDrop:
		return "dropped bucket"
	}
	return history.NoExcuse
}

// verify reads an acknowledged item from all its owners. It must be there unless it was removed.
func (l *largeLoad) verify(ctx context.Context, it loadItem) error {
	removed := l.Removal != "" && it.bucket == loadBucket
	var options []client.CallOption
	if l.Bucket.Conflict != client.ConflictLinearizable {
		options = append(options, client.R(client.All), client.Strict())
	}
	got, err := l.db.Get(ctx, it.bucket, it.key, options...)
	if err != nil {
		return err
	}
	if removed == got.Found() {
		return fmt.Errorf("the item exists: %t, want %t (fallbacks acknowledged its put: %t)",
			got.Found(), !removed, !it.sloppyContext.IsZero())
	}
	for _, v := range got.Versions {
		if !removed && !bytes.Equal(v.Value, l.value(it)) {
			return fmt.Errorf("the item has a wrong value of %d bytes", len(v.Value))
		}
	}
	return nil
}
