package metadata

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/index"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// A bucket's indexes are merged as a two-phase set (a CRDT): the result has the index definitions
// of both sides, except for indexes that either side has dropped. The other bucket settings use
// last-write-wins. If indexes did too, any concurrent change to the bucket could erase a new index.

var (
	// ErrUnknownIndex means that the bucket has no index with the given name.
	ErrUnknownIndex = errors.New("unknown index")
	// ErrIndexExists means that an index name is in use with different fields.
	ErrIndexExists = errors.New("the index already exists with different fields")
)

// Index is a secondary index of a bucket. It is immutable.
type Index struct {
	ID         uint64
	Name       string
	Definition *index.Definition
}

// Index returns the index with the given name, or ErrUnknownIndex. It returns ErrIndexExists if
// concurrent requests have given the name different definitions, unless a table's schema selects one.
func (b *Bucket) Index(name string) (found *Index, err error) {
	for _, ix := range b.Indexes {
		if ix.Name != name {
			continue
		}
		if found != nil {
			if selected := b.indexSelectedByTable(name); selected != nil {
				return selected, nil
			}
			return nil, indexError(b.Name, name,
				fmt.Errorf("%w, because concurrent requests created it; drop it and create it again", ErrIndexExists))
		}
		found = ix
	}
	if found == nil {
		return nil, indexError(b.Name, name, ErrUnknownIndex)
	}
	return found, nil
}

func indexError(bucket, name string, err error) error {
	return fmt.Errorf("index %.255q of bucket %q: %w", name, bucket, err)
}

var indexNameSyntax = regexp.MustCompile(`^[\w.-]+$`)

const maxIndexNameBytes = 255

// compileIndex validates an index definition and converts it from its protobuf form.
func compileIndex(w *pb.Index) (*Index, error) {
	name := w.GetName()
	if len(name) > maxIndexNameBytes || !indexNameSyntax.MatchString(name) || name == "." || name == ".." {
		return nil, errors.New("the name must have 1 to 255 ASCII letters, digits, '_', '-' or '.', and not be '.' or '..'")
	}
	d, err := index.CompileVersion(index.Version(w.GetVersion()), indexFields(w)...)
	return &Index{ID: w.GetId(), Name: name, Definition: d}, err
}

func indexFields(w *pb.Index) (fields []index.Field) {
	for _, f := range w.GetFields() {
		fields = append(fields, index.Field{Pointer: f.GetPointer(), Type: index.Type(f.GetType())})
	}
	return fields
}

// IsLegacyIndex reports whether a new index on the fields of w could accept more values than w does.
func (b *Bucket) IsLegacyIndex(w *pb.Index) bool {
	return index.Version(w.GetVersion()) < index.VersionFor(b.Schema, indexFields(w)...)
}

// compileIndexes validates and returns the indexes of a bucket.
func compileIndexes(b *pb.Bucket) (out []*Index, err error) {
	for _, w := range b.GetIndexes() {
		ix, err := compileIndex(w)
		if err != nil {
			return nil, &InvalidSettingError{b.GetName(), fmt.Sprintf("index %.255q", w.GetName()), "is invalid: " + err.Error()}
		}
		out = append(out, ix)
	}
	return out, nil
}

// hasIndexState reports whether the bucket has any indexes, live or dropped.
func hasIndexState(e *peerpb.BucketEntry) bool {
	return len(e.GetBucket().GetIndexes()) > 0 || len(e.GetDroppedIndexes()) > 0
}

// withoutIndexes returns bucket entry e without its live and dropped indexes. It does not modify e.
func withoutIndexes(e *peerpb.BucketEntry) *peerpb.BucketEntry {
	if hasIndexState(e) && e.GetBucket() != nil {
		e = proto.CloneOf(e)
		e.Bucket.Indexes, e.Bucket.IndexesChangedHlc, e.DroppedIndexes = nil, 0, nil
	}
	return e
}

// withIndexesOf returns a copy of bucket entry e that includes the created and dropped indexes of
// the other entry. It returns e itself if other is nil or adds nothing.
func withIndexesOf(e, other *peerpb.BucketEntry) *peerpb.BucketEntry {
	if e == other || !hasIndexState(other) || e.GetGeneration() != other.GetGeneration() {
		return e
	}
	out := proto.CloneOf(e)
	out.DroppedIndexes = append(out.DroppedIndexes, other.GetDroppedIndexes()...)
	out.Bucket.Indexes = append(out.Bucket.Indexes, other.GetBucket().GetIndexes()...)
	out.Bucket.IndexesChangedHlc = max(out.Bucket.IndexesChangedHlc, other.GetBucket().GetIndexesChangedHlc())
	if normalizeIndexes(out); proto.Equal(out, e) {
		return e
	}
	return out
}

// normalizeIndexes sorts and deduplicates e.Bucket.Indexes and e.DroppedIndexes. It also removes
// dropped indexes from e.Bucket.Indexes.
func normalizeIndexes(e *peerpb.BucketEntry) {
	slices.Sort(e.DroppedIndexes)
	e.DroppedIndexes = slices.Compact(e.DroppedIndexes)
	live := slices.DeleteFunc(e.Bucket.Indexes, func(ix *pb.Index) bool { return isIndexDropped(e, ix.GetId()) })
	slices.SortFunc(live, func(x, y *pb.Index) int {
		return cmp.Or(cmp.Compare(x.GetName(), y.GetName()), cmp.Compare(x.GetId(), y.GetId()), compareMessages(y, x))
	})
	e.Bucket.Indexes = slices.CompactFunc(live, func(x, y *pb.Index) bool { return x.GetId() == y.GetId() })
}

func isIndexDropped(e *peerpb.BucketEntry, id uint64) bool {
	_, dropped := slices.BinarySearch(e.GetDroppedIndexes(), id)
	return dropped
}
