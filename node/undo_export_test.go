package node

import (
	"context"
	"sync"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/undo"
	"github.com/starling-db/starling/internal/metadata"
)

// BeforeUndoWrites makes later undos call hook between their read and each write of an item. If
// hook returns an error, the write fails with it.
func (n *Node) BeforeUndoWrites(hook func(partition string, w causal.Write) error) {
	n.undoKV.ItemStore = hookedItems{n.kv, hook}
}

type hookedItems struct {
	undo.ItemStore
	hook func(partition string, w causal.Write) error
}

func (h hookedItems) Replace(
	ctx context.Context, b *metadata.Bucket, key causal.ItemKey, read causal.State, w causal.Write, fence causal.HLC,
) (causal.Past, error) {
	if err := h.hook(string(key.Partition), w); err != nil {
		return causal.Past{}, err
	}
	return h.ItemStore.Replace(ctx, b, key, read, w, fence)
}

// RepeatUndoReads caches the first undo read of each item and returns it for all later undo reads,
// as if the replicas with newer writes were unreachable.
func (n *Node) RepeatUndoReads() {
	n.undoKV.ItemStore = &staleItems{ItemStore: n.kv}
}

type staleItems struct {
	undo.ItemStore
	first sync.Map // causal.State by partition key
}

func (s *staleItems) ReadState(ctx context.Context, b *metadata.Bucket, key causal.ItemKey) (causal.State, causal.HLC, error) {
	live, now, err := s.ItemStore.ReadState(ctx, b, key)
	if err != nil {
		return live, now, err
	}
	first, _ := s.first.LoadOrStore(string(key.Partition), live)
	return first.(causal.State), now, nil
}
