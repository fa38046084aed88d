package metadata

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/index"
)

const (
	// ExpiryIndexName is the name of Bucket.ExpiryIndex. Users cannot give an index this name.
	ExpiryIndexName = "dynamodb:ttl"
	// FeatureExpiryIndex means that nodes build Bucket.ExpiryIndex.
	FeatureExpiryIndex = FeatureHandover
)

// expiryIndexOf returns an index on the TTL attribute of a DynamoDB table, or nil if b has none. Every
// node derives it from the schema, even one that does not serve the DynamoDB API. It is thus absent from
// the cluster metadata and from backups, and does not count toward MaxIndexes.
func expiryIndexOf(b *Bucket) *Index {
	if b.Policy != causal.Linear || !strings.Contains(b.Schema, "TTLAttribute") || b.HasRestoredSchema() {
		return nil
	}
	var schema struct {
		Format, TTLAttribute string
		TTLBucketID          uint64
	}
	if json.Unmarshal([]byte(b.Schema), &schema) != nil {
		return nil
	}
	if schema.Format != "dynamodb/1" || schema.TTLAttribute == "" || schema.TTLBucketID != b.ID {
		return nil
	}
	pointer := "/" + strings.NewReplacer("~", "~0", "/", "~1").Replace(schema.TTLAttribute) + "/N"
	definition, err := index.Compile(index.Field{Pointer: pointer, Type: index.Number})
	if err != nil {
		return nil
	}
	return &Index{ID: BucketID(ExpiryIndexName+pointer, 1), Name: ExpiryIndexName, Definition: definition}
}

// StoredIndexes returns the indexes that the nodes maintain: Indexes and ExpiryIndex.
func (b *Bucket) StoredIndexes() []*Index {
	if b.ExpiryIndex == nil {
		return b.Indexes
	}
	return append(slices.Clip(b.Indexes), b.ExpiryIndex)
}
