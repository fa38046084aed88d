// Package export presents an archived bucket as a client's scan, without a cluster. It reads the
// archive through restore.Snapshot, so it yields the items that a restore would write.
package export

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/restore"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

const (
	maxPageItems, maxPageBytes = 1000, 1 << 20
	// sortBufferBytes is smaller than in a restore, because an export can run on any machine.
	sortBufferBytes = 4 << 20
	// progressInterval is the number of archived states between two calls to ScanOptions.Progress.
	progressInterval = 1000
)

// ErrInexact means that the archive has no consistent snapshot of a time. Unlike a restore, an export also
// refuses the latest time then, because the programs that read it see no warnings.
// client.RestoreRequest.AllowPartial overrides it.
var ErrInexact = errors.New("the archive has no exact state")

// Source is an archived bucket at one time.
type Source struct {
	// Plan describes the equivalent restore. Before its first page, Scan appends the warnings and missing
	// parts that only reading can reveal.
	Plan     *restore.Plan
	snapshot restore.Snapshot
}

// Open finds the data that req would restore. It ignores the request's To and Apply. The result can be
// scanned until ctx is done.
func Open(ctx context.Context, r *restore.Reader, req client.RestoreRequest) (*Source, error) {
	restore := &pb.RestoreBucketRequest{
		Bucket: req.Bucket, Cluster: req.Cluster, Prefix: req.Prefix, AllowPartial: req.AllowPartial,
	}
	if !req.At.IsZero() {
		restore.AtMs = max(req.At.UnixMilli(), 1000) // a time up to 1970 must not select the latest
	}
	plan, snapshot, err := r.OpenSnapshot(ctx, restore)
	if err != nil {
		return nil, err
	}
	if plan.NextExactTime != 0 && !req.AllowPartial {
		return nil, fmt.Errorf("%w for %s; choose an earlier time, or %s or later, or add --allow-partial",
			ErrInexact, archive.FormatBoundary(plan.At), archive.FormatBoundary(plan.NextExactTime))
	}
	return &Source{Plan: plan, snapshot: snapshot}, nil
}

// Bucket returns the archived settings that an export includes.
func (s *Source) Bucket() *client.Bucket {
	b := s.Plan.Bucket
	out := &client.Bucket{
		Name: b.GetName(), Conflict: client.Conflict(b.GetConflict()),
		Schema: string(b.GetSchema()), MaxBytes: int64(b.GetMaxBytes()), Strict: b.GetStrict(),
	}
	for _, ix := range b.GetIndexes() {
		index := client.Index{Name: ix.GetName()}
		for _, f := range ix.GetFields() {
			typeName := strings.ToLower(strings.TrimPrefix(f.GetType().String(), "INDEX_FIELD_TYPE_"))
			index.Fields = append(index.Fields, client.IndexField{Pointer: f.GetPointer(), Type: client.IndexType(typeName)})
		}
		out.Indexes = append(out.Indexes, index)
	}
	return out
}

// ScanOptions configures Source.Scan.
type ScanOptions struct {
	// TempDir is the directory in which the scan creates a private one to sort the items.
	TempDir string
	// FS holds TempDir. If it is nil, the operating system's file system is used.
	FS vfs.FS
	// Resume is the token of the last page of an earlier scan of the same bucket and time.
	Resume []byte
	// Progress, if set, is called concurrently with the number of archived states read so far.
	Progress func(numStates int64)
}

// errStopped means that the consumer wants no more pages.
var errStopped = errors.New("the scan was stopped")

// Scan returns at least one page, or an error. It reads everything that it needs from the archive before
// the first page. Versions keep their original timestamps and expiration times. Items have no context.
func (s *Source) Scan(ctx context.Context, opts ScanOptions) iter.Seq2[client.Page, error] {
	opts.FS = cmp.Or(opts.FS, vfs.Default)
	return func(yield func(client.Page, error) bool) {
		err := s.scan(ctx, opts, func(page client.Page) error {
			if !yield(page, nil) {
				return errStopped
			}
			return nil
		})
		if err != nil && !errors.Is(err, errStopped) {
			yield(client.Page{}, err)
		}
	}
}

func (s *Source) scan(ctx context.Context, opts ScanOptions, emit func(client.Page) error) (err error) {
	dir := opts.FS.PathJoin(opts.TempDir, ".starling-export-"+rand.Text())
	if err := opts.FS.MkdirAll(dir, 0o700); err != nil { // the sorted items are not encrypted
		return fmt.Errorf("failed to create a temporary directory: %w", err)
	}
	defer func() { err = errors.Join(err, opts.FS.RemoveAll(dir)) }()
	items, err := s.sortItems(ctx, opts, opts.FS.PathJoin(dir, "items"))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, items.Close()) }()
	// By the first page, the sorter has opened all its files. Unlink them then, so that none remains
	// if the output is a pipe whose reader exits, which kills the process.
	unlink := sync.OnceFunc(func() { _ = opts.FS.RemoveAll(dir) })
	return forEachPage(ctx, items, opts.Resume, func(page client.Page) error {
		unlink()
		return emit(page)
	})
}

// sortItems reads the archive, and adds the problems that it finds to s.Plan.
func (s *Source) sortItems(ctx context.Context, opts ScanOptions, dir string) (*restore.SortedItems, error) {
	firstLeaf := 0
	if opts.Resume != nil {
		if _, err := storage.DecodeRangeKey(0, opts.Resume); err != nil {
			return nil, fmt.Errorf("invalid resume position: %w", err)
		}
		firstLeaf = leafOf(opts.Resume)
	}
	var numStates atomic.Int64
	items, err := s.snapshot.SortItems(ctx, restore.SortOptions{
		FS: opts.FS, Dir: dir, BufferBytes: sortBufferBytes,
		Leaves: func(leaf int) bool { return leaf >= firstLeaf },
		Select: func(*storage.Key) (bool, error) {
			if n := numStates.Add(1); n%progressInterval == 0 && opts.Progress != nil {
				opts.Progress(n)
			}
			return true, ctx.Err()
		},
	})
	if err != nil {
		return nil, err
	}
	if slices.Contains(items.Notices, restore.LaterStateNotice) && !s.Plan.Restore.GetAllowPartial() {
		return nil, errors.Join(items.Close(), fmt.Errorf("%w of an item at %s, so the export may include a later write; "+
			"choose another second, or add --allow-partial", ErrInexact, archive.FormatBoundary(s.Plan.At)))
	}
	s.Plan.AddFindings(items)
	return items, nil
}

func leafOf(key []byte) int { return int(binary.BigEndian.Uint16(key)) }

// forEachPage emits the items whose keys follow after. A page's resume token is its last key.
func forEachPage(ctx context.Context, items *restore.SortedItems, after []byte, emit func(client.Page) error) error {
	page := client.Page{Resume: after}
	pageBytes := 0
	err := items.ForEach(ctx, func(key []byte, state causal.State) error {
		if bytes.Compare(key, after) <= 0 {
			return nil
		}
		item, err := clientItem(items.Snapshot, key, state)
		if err != nil {
			return err
		}
		page.Items = append(page.Items, item)
		page.Resume = slices.Clone(key)
		pageBytes += len(key) + state.Size()
		if len(page.Items) < maxPageItems && pageBytes < maxPageBytes {
			return nil
		}
		page.Progress = float64(leafOf(key)) / archive.NumLeaves
		err = emit(page)
		page.Items, pageBytes = nil, 0
		return err
	})
	if err != nil {
		return err
	}
	page.Progress = 1
	return emit(page)
}

// clientItem returns an item as a read at the snapshot's time would have.
func clientItem(snapshot restore.Snapshot, key []byte, state causal.State) (client.Item, error) {
	k, err := storage.DecodeRangeKey(snapshot.Cut.Bucket().ID, key)
	if err != nil {
		return client.Item{}, err
	}
	item := client.Item{Key: client.Key{Partition: k.Partition, Sort: k.Sort}}
	view, err := snapshot.Policy.View(state, snapshot.Cut.At().Next())
	if err != nil {
		return item, fmt.Errorf("item %s: %w", item.Key, err)
	}
	for _, v := range view.Versions {
		version := client.Version{Dot: v.Dot, Value: v.Value, Tombstone: v.Tombstone, RequestID: v.RequestID}
		if v.ExpiresAt != 0 {
			version.Expires = v.ExpiresAt.Time()
		}
		item.Versions = append(item.Versions, version)
	}
	return item, nil
}
