package storage

import "sync/atomic"

// rarePaths counts the uses of paths that only a busy node takes, so that tests can prove that they reach them.
type rarePaths struct{ batchParts, digestOnlyOverwrites atomic.Int64 }

// RarePathTotals returns the number of parts of split batches, and of overwrites that have cached only a digest.
func (s *Store) RarePathTotals() (batchParts, digestOnlyOverwrites int) {
	return int(s.engine.rarePaths.batchParts.Load()), int(s.engine.rarePaths.digestOnlyOverwrites.Load())
}
