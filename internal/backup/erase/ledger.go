package erase

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/storage"
)

const (
	// ledgerKey is the storage metadata key of the range of the ledger's pages, and the prefix of their keys.
	// ledgerVersion is the first byte of each.
	ledgerKey     = "node/erasures"
	ledgerVersion = 1
	// maxPageRecords limits the records in a page, which is rewritten whenever one of them changes.
	maxPageRecords = 64
	// minLedgerRetention is how long a node keeps a record after the erasure has last sent it. It is twice
	// as long as a change feed can reach back.
	minLedgerRetention = 48 * time.Hour
	// ledgerInterval is how often expired records are dropped. A record gets that much extra time, so that a
	// waiting erasure rarely rewrites its page.
	ledgerInterval = time.Hour
)

// Ledger is a node's durable copy of the recent erasure records. It lets change feeds omit erased versions
// from the node's spool while the archive is unreachable. It is safe for concurrent use.
//
// A ledger needs no records from before its node joined: an erasure ends only when all members have its record
// and no replica has the erased versions, so these cannot reach the spool of a later member.
type Ledger struct {
	store    *storage.Store
	metadata *metadata.Manager
	now      func() time.Time

	// byBucket indexes the records by bucket ID. It is nil until the ledger is loaded, and the map is immutable.
	byBucket atomic.Pointer[map[uint64]*archive.Erasures]

	updateSem chan struct{} // guards the following fields
	// The stored pages have numbers from firstPage to lastPage, with gaps. New records go to lastPage.
	firstPage, lastPage uint64
	pages               map[uint64]ledgerPage
	pageByName          map[string]uint64
}

// ledgerPage maps the names of records to their expiration times in Unix milliseconds.
type ledgerPage = map[string]int64

// NewLedger returns the ledger that is kept in s.
func NewLedger(s *storage.Store, m *metadata.Manager, now func() time.Time) *Ledger {
	return &Ledger{store: s, metadata: m, now: now, updateSem: make(chan struct{}, 1)}
}

// key returns the key of the ledger's hashes. It is not the archive's, which can change or be unavailable. It
// need not be secret, because the node's spool has the erased keys themselves.
func (l *Ledger) key() (k archive.Key) {
	id := l.metadata.Snapshot().ClusterID
	copy(k[:], id[:])
	return k
}

// RecordName returns the name under which the ledgers of all members keep an erasure.
func (l *Ledger) RecordName(bucket uint64, s archive.Selection, cutoff causal.HLC) string {
	k := l.key()
	return k.ErasureName(k.NewErasure(bucket, s, cutoff))
}

// Add durably stores the record with a name from RecordName, and returns the ID of its bucket.
func (l *Ledger) Add(ctx context.Context, name string) (bucket uint64, err error) {
	e, ok := l.key().ParseErasureName(name)
	if !ok {
		return 0, errors.New("the erasure record is malformed")
	}
	needed := l.now().Add(minLedgerRetention)
	return e.Bucket, l.update(ctx, func() error {
		number, isKnown := l.pageByName[name]
		if l.pages[number][name] >= needed.UnixMilli() {
			return nil
		}
		if !isKnown {
			if number = l.lastPage; len(l.pages[number]) >= maxPageRecords {
				number++
			}
		}
		if err := l.storeRange(l.firstPage, max(l.lastPage, number)); err != nil {
			return err
		}
		page := make(ledgerPage)
		maps.Copy(page, l.pages[number])
		page[name] = needed.Add(ledgerInterval).UnixMilli()
		if err := l.storePage(number, page, l.store.SetMeta); err != nil {
			return err
		}
		l.pageByName[name] = number
		l.addToIndex(e)
		return nil
	})
}

func (l *Ledger) addToIndex(e archive.Erasure) {
	if erasures := (*l.byBucket.Load())[e.Bucket]; erasures != nil {
		erasures.Add(e)
		return
	}
	byBucket := maps.Clone(*l.byBucket.Load())
	byBucket[e.Bucket] = l.key().IndexErasures([]archive.Erasure{e})
	l.byBucket.Store(&byBucket)
}

// Run drops expired records until ctx is done.
func (l *Ledger) Run(ctx context.Context) {
	for workers.Sleep(ctx, ledgerInterval) {
		_ = l.update(ctx, l.dropExpired) // the next pass retries
	}
}

// dropExpired needs no fsync, because a record that a crash brings back is dropped again.
func (l *Ledger) dropExpired() error {
	now, first := l.now().UnixMilli(), l.lastPage
	for number, page := range l.pages {
		kept := maps.Clone(page)
		maps.DeleteFunc(kept, func(_ string, expires int64) bool { return expires < now })
		if len(kept) > 0 {
			first = min(first, number)
		}
		if len(kept) < len(page) {
			if err := l.storePage(number, kept, l.store.SetMetaNoSync); err != nil {
				return err
			}
		}
	}
	return errors.Join(l.storeRange(first, l.lastPage), l.reindex())
}

// recordsOf returns the records of a bucket, or nil.
func (l *Ledger) recordsOf(ctx context.Context, bucket uint64) (*archive.Erasures, error) {
	if l.byBucket.Load() == nil {
		if err := l.update(ctx, func() error { return nil }); err != nil {
			return nil, err
		}
	}
	return (*l.byBucket.Load())[bucket], nil
}

// FilterState returns what a change feed may deliver of an item's state.
func (l *Ledger) FilterState(ctx context.Context, item causal.ItemKey, s causal.State) (causal.State, error) {
	erasures, err := l.recordsOf(ctx, item.Bucket)
	if erasures == nil {
		return s, err
	}
	return history.EraseForFeed(s, erasures.Cutoff(item.Partition)), nil
}

// FilterChanges returns what a change feed may deliver of a bucket's log entries. It reuses the slice.
func (l *Ledger) FilterChanges(ctx context.Context, bucket uint64, items []*peerpb.RangeItem) ([]*peerpb.RangeItem, error) {
	erasures, err := l.recordsOf(ctx, bucket)
	if err != nil {
		return nil, err
	}
	return FilterChanges(erasures, bucket, items)
}

// FilterChanges is like Ledger.FilterChanges, but applies the given records, which may be nil.
func FilterChanges(erasures *archive.Erasures, bucket uint64, items []*peerpb.RangeItem) ([]*peerpb.RangeItem, error) {
	if erasures == nil {
		return items, nil
	}
	kept := items[:0]
	for _, item := range items {
		state, err := history.EraseChange(erasures, archive.Item{Bucket: bucket, Key: item.GetKey(), State: item.GetState()})
		if err != nil {
			return nil, err
		}
		if state != nil {
			kept = append(kept, &peerpb.RangeItem{Key: item.GetKey(), State: state})
		}
	}
	return kept, nil
}

// update loads the ledger if necessary, and calls change while it holds updateSem.
func (l *Ledger) update(ctx context.Context, change func() error) error {
	release, err := workers.Acquire(ctx, l.updateSem)
	if err != nil {
		return err
	}
	defer release()
	if l.byBucket.Load() == nil {
		if err := l.load(); err != nil {
			return err
		}
	}
	return change()
}

func pageKey(number uint64) string { return fmt.Sprintf("%s/%d", ledgerKey, number) }

// storeRange stores the range of page numbers. The fsync of a new page also makes its range durable.
func (l *Ledger) storeRange(first, last uint64) error {
	if first == l.firstPage && last == l.lastPage {
		return nil
	}
	encoded := binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64([]byte{ledgerVersion}, first), last)
	if err := l.store.SetMetaNoSync(ledgerKey, encoded); err != nil {
		return err
	}
	l.firstPage, l.lastPage = first, last
	return nil
}

// storePage replaces a page by calling write, or deletes it if it is empty.
func (l *Ledger) storePage(number uint64, page ledgerPage, write func(key string, value []byte) error) error {
	if len(page) == 0 {
		err := write(pageKey(number), nil)
		if err == nil {
			delete(l.pages, number)
		}
		return err
	}
	encoded, err := proto.MarshalOptions{Deterministic: true}.MarshalAppend(
		[]byte{ledgerVersion}, &peerpb.ErasureLedger{ExpiresMs: page})
	if err != nil {
		return err
	}
	if err := write(pageKey(number), encoded); err != nil {
		return err
	}
	l.pages[number] = page
	return nil
}

var errMalformedLedger = fmt.Errorf("metadata record %s or one of its pages is malformed", ledgerKey)

func (l *Ledger) load() error {
	encoded, err := l.store.Meta(ledgerKey)
	switch {
	case err != nil:
		return err
	case len(encoded) == 17 && encoded[0] == ledgerVersion:
		l.firstPage, l.lastPage = binary.BigEndian.Uint64(encoded[1:]), binary.BigEndian.Uint64(encoded[9:])
	case len(encoded) > 0:
		return errMalformedLedger
	}
	l.pages = make(map[uint64]ledgerPage)
	for number := l.firstPage; number <= l.lastPage; number++ {
		encoded, err := l.store.Meta(pageKey(number))
		if err != nil {
			return err
		}
		if len(encoded) == 0 {
			continue
		}
		var stored peerpb.ErasureLedger
		if encoded[0] != ledgerVersion || proto.Unmarshal(encoded[1:], &stored) != nil {
			return errMalformedLedger
		}
		l.pages[number] = stored.GetExpiresMs()
	}
	return l.reindex()
}

// reindex derives pageByName and byBucket from the pages.
func (l *Ledger) reindex() error {
	k, records := l.key(), make(map[uint64][]archive.Erasure)
	l.pageByName = make(map[string]uint64)
	for number, page := range l.pages {
		for name := range page {
			e, ok := k.ParseErasureName(name)
			if !ok {
				return errMalformedLedger
			}
			l.pageByName[name] = number
			records[e.Bucket] = append(records[e.Bucket], e)
		}
	}
	byBucket := make(map[uint64]*archive.Erasures)
	for bucket, list := range records {
		byBucket[bucket] = k.IndexErasures(list)
	}
	l.byBucket.Store(&byBucket)
	return nil
}
