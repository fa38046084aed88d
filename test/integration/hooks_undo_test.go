package integration

import (
	"context"
	"sync"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/undo"
	"github.com/starling-db/starling/internal/metadata"
)

// SetUndoWriteHook makes later undos call hook between their read and each write of an item. If
// hook returns an error, the write fails with it.
func (n nodeHooks) SetUndoWriteHook(hook func(partition string, w causal.Write) error) {
	n.undoItemStore.ItemStore = hookedItemStore{n.kv, hook}
}

type hookedItemStore struct {
	undo.ItemStore
	hook func(partition string, w causal.Write) error
}

func (h hookedItemStore) Replace(
	ctx context.Context, b *metadata.Bucket, key causal.ItemKey, read causal.State, w causal.Write, fence causal.HLC,
) (causal.Past, error) {
	if err := h.hook(string(key.Partition), w); err != nil {
		return causal.Past{}, err
	}
	return h.ItemStore.Replace(ctx, b, key, read, w, fence)
}

// MakeUndoReadsStale caches the first undo read of each item and returns it for all later undo reads,
// as if the replicas with newer writes were unreachable.
func (n nodeHooks) MakeUndoReadsStale() {
	n.undoItemStore.ItemStore = &staleItemStore{ItemStore: n.kv}
}

type staleItemStore struct {
	undo.ItemStore
	firstReads sync.Map // causal.State by partition key
}

func (s *staleItemStore) ReadState(
	ctx context.Context, b *metadata.Bucket, key causal.ItemKey,
) (causal.State, causal.HLC, error) {
	live, now, err := s.ItemStore.ReadState(ctx, b, key)
	if err != nil {
		return live, now, err
	}
	first, _ := s.firstReads.LoadOrStore(string(key.Partition), live)
	return first.(causal.State), now, nil
}

// PrepareRevertOfPurgedItem looks up a bucket, and returns the write that an undo of that bucket would
// make to an item without any stored state.
func (n nodeHooks) PrepareRevertOfPurgedItem(bucket, partition string) func(context.Context, causal.Write) error {
	b, _ := n.metadataManager.Snapshot().Bucket(bucket)
	return func(ctx context.Context, w causal.Write) error {
		_, err := n.kv.Replace(ctx, b, causal.ItemKey{Bucket: b.ID, Partition: []byte(partition)}, causal.State{}, w, 0)
		return err
	}
}
