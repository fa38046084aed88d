package node

import (
	"context"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/node/config"
)

// leafMemory returns the memory of the Merkle leaves in whole MiB.
func (n *Node) leafMemory() config.Bytes {
	return config.Bytes(n.store.MerkleTrees().MemoryBytes()) >> 20 << 20
}

// followLeafMemory adjusts the memory for large requests as the Merkle leaves grow and shrink.
func (n *Node) followLeafMemory(ctx context.Context) {
	var warnedAt config.Bytes // the warning is repeated whenever the leaves have grown by a quarter
	for workers.Sleep(ctx, time.Second) {
		budget := n.cfg.MemoryBudgetWithLeaves(n.memory.Limit, n.memory.MerkleLeaves, n.leafMemory())
		n.admission.ResizeMemoryPools(budget)
		if budget.Shortfall > 0 && budget.MerkleLeaves > warnedAt+warnedAt/4 {
			warnedAt = budget.MerkleLeaves
			n.log.Warn("the Merkle trees and caches leave too little of the memory limit for requests, so the node "+
				"may be killed under load; raise the limit, lower the cache sizes, or add nodes",
				"merkle_trees", budget.MerkleLeaves.String(), "shortfall", budget.Shortfall.String())
		}
	}
}
