package dynamodb

import (
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
)

// addIndexCounts sets the item count of each index that the nodes have counted.
func (d *tableDescription) addIndexCounts(native []client.Index) {
	for _, indexes := range [][]indexDescription{d.GlobalSecondaryIndexes, d.LocalSecondaryIndexes} {
		for i := range indexes {
			ix := &indexes[i]
			k := slices.IndexFunc(native, func(n client.Index) bool { return n.Name == ix.IndexName })
			if k >= 0 && native[k].Counts != nil {
				ix.ItemCount = native[k].Counts.Indexed
			}
		}
	}
}

// describeRestore returns a RestoreSummary, or nil if restore is nil. The summary names the source
// table only while that table exists.
func describeRestore(meta *metadata.Snapshot, restore *peerpb.Restore) jsonObject {
	if restore == nil {
		return nil
	}
	summary := jsonObject{
		"RestoreDateTime":   unixSeconds(causal.HLC(restore.GetAtHlc()).Time()),
		"RestoreInProgress": !restore.GetDone(),
	}
	source, exists := meta.BucketByID(restore.GetBucketId())
	if exists && source.CreatedAt == causal.HLC(restore.GetCreatedHlc()) {
		summary["SourceTableArn"] = arnPrefix + source.Name
	}
	return summary
}
