package dynamodb

import "github.com/starling-db/starling/node/dynamodb/attr"

// collectionMetrics describes an item collection: the items that share a partition key.
type collectionMetrics struct {
	ItemCollectionKey   attr.Item
	SizeEstimateRangeGB [2]float64
}

// collectionMetrics returns nil if the response has no metrics for w. The size range warns applications
// of DynamoDB's limit of 10 GB. Starling has no such limit, so it always reports the lowest range.
func (w *itemWrite) collectionMetrics() *collectionMetrics {
	if !w.returnCollectionMetrics || w.kind == kindConditionCheck {
		return nil
	}
	name := w.table.Key.Partition[0].Name
	return &collectionMetrics{attr.Item{name: w.item[name]}, [2]float64{0, 1}}
}

// addCollectionMetrics lists each written collection once in the response of a batch or transaction,
// and returns the response.
func addCollectionMetrics(response jsonObject, writes []*itemWrite) jsonObject {
	byTable := map[string][]*collectionMetrics{}
	listed := map[itemID]bool{}
	for _, w := range writes {
		metrics := w.collectionMetrics()
		if metrics == nil {
			continue
		}
		collection := w.id()
		collection.sortKey = ""
		if !listed[collection] {
			listed[collection] = true
			byTable[w.table.Name] = append(byTable[w.table.Name], metrics)
		}
	}
	if len(byTable) > 0 {
		response["ItemCollectionMetrics"] = byTable
	}
	return response
}
