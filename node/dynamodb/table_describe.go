package dynamodb

import (
	"cmp"
	"context"
	"encoding/binary"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/dynamodb/table"
)

type tableDescription struct {
	TableName, TableArn, TableId, TableStatus string
	CreationDateTime                          float64
	AttributeDefinitions                      []table.Attribute
	KeySchema                                 []keySchemaElement
	ItemCount, TableSizeBytes                 int64
	DeletionProtectionEnabled                 bool
	GlobalSecondaryIndexes                    []indexDescription `json:",omitempty"`
	LocalSecondaryIndexes                     []indexDescription `json:",omitempty"`
	BillingModeSummary                        jsonObject
	TableClassSummary, RestoreSummary         jsonObject      `json:",omitempty"`
	SSEDescription                            *sseDescription `json:",omitempty"`
	capacityDescription
	streamSummary
}

type indexDescription struct {
	IndexName, IndexArn string
	KeySchema           []keySchemaElement
	Projection          table.Projection
	// The size of an index is not measured, but some libraries require the field.
	ItemCount, IndexSizeBytes int64
	IndexStatus               string `json:",omitempty"`
	Backfilling               bool   `json:",omitempty"`
	capacityDescription
}

type capacityDescription struct {
	ProvisionedThroughput, WarmThroughput jsonObject                `json:",omitempty"`
	OnDemandThroughput                    *table.OnDemandThroughput `json:",omitempty"`
}

func describeCapacity(c table.Capacity) capacityDescription {
	units := cmp.Or(c.ProvisionedThroughput, new(table.ProvisionedThroughput))
	warm := cmp.Or(c.WarmThroughput, new(table.WarmThroughput))
	return capacityDescription{
		OnDemandThroughput: c.OnDemandThroughput,
		ProvisionedThroughput: jsonObject{
			"ReadCapacityUnits": units.ReadCapacityUnits, "WriteCapacityUnits": units.WriteCapacityUnits,
			"NumberOfDecreasesToday": 0,
		},
		WarmThroughput: jsonObject{
			"ReadUnitsPerSecond": warm.ReadUnitsPerSecond, "WriteUnitsPerSecond": warm.WriteUnitsPerSecond,
			"Status": "ACTIVE",
		},
	}
}

func describeKey(key table.Key) (elements []keySchemaElement) {
	for _, a := range key.Partition {
		elements = append(elements, keySchemaElement{a.Name, "HASH"})
	}
	for _, a := range key.Sort {
		elements = append(elements, keySchemaElement{a.Name, "RANGE"})
	}
	return elements
}

// unixSeconds converts a time to its representation in the DynamoDB API.
func unixSeconds(t time.Time) float64 { return float64(t.UnixMilli()) / 1000 }

// newTableDescription describes the table in bucket b. building names the indexes that are not ready.
func newTableDescription(s *table.Schema, b client.Bucket, building []string, streamGeneration int64) tableDescription {
	d := tableDescription{
		TableName: b.Name, TableArn: arnPrefix + b.Name, TableStatus: "ACTIVE",
		TableId:          uuid.NewSHA1(uuid.Nil, binary.BigEndian.AppendUint64(nil, b.ID)).String(),
		CreationDateTime: unixSeconds(b.Created), ItemCount: b.Items - b.DeletedItems, TableSizeBytes: b.Bytes,
		AttributeDefinitions: s.KeyAttributes(), KeySchema: describeKey(s.Key),
		DeletionProtectionEnabled: s.DeletionProtection,
		BillingModeSummary:        jsonObject{"BillingMode": s.BillingMode},
		SSEDescription:            describeEncryption(s.Encryption),
		capacityDescription:       describeCapacity(s.Capacity),
	}
	if d.ItemCount == 0 {
		d.TableSizeBytes = 0 // only tombstones remain
	}
	if b.Restoring {
		d.TableStatus = "CREATING"
	}
	if s.BillingMode == billingOnDemand { // the schema does not record the time of a later switch
		d.BillingModeSummary["LastUpdateToPayPerRequestDateTime"] = d.CreationDateTime
	}
	if s.TableClass != "" {
		d.TableClassSummary = jsonObject{"TableClass": s.TableClass}
	}
	for _, ix := range s.Indexes {
		index := indexDescription{
			IndexName: ix.Name, IndexArn: d.TableArn + "/index/" + ix.Name,
			KeySchema: describeKey(ix.Key), Projection: ix.Projection,
		}
		if ix.Local {
			d.LocalSecondaryIndexes = append(d.LocalSecondaryIndexes, index)
			continue
		}
		index.IndexStatus, index.capacityDescription = d.TableStatus, describeCapacity(ix.Capacity)
		if slices.Contains(building, ix.Name) {
			index.IndexStatus, index.Backfilling = "CREATING", true
		}
		d.GlobalSecondaryIndexes = append(d.GlobalSecondaryIndexes, index)
	}
	d.streamSummary = summarizeStream(b.Name, s.Stream, streamGeneration)
	if s.Stream.IsChanging() {
		d.TableStatus = "UPDATING"
	}
	return d
}

// clientBucket converts the table's bucket metadata to the client.Bucket that newTableDescription
// takes. The item count and size are left zero.
func (t *tableInfo) clientBucket() client.Bucket {
	return client.Bucket{
		Name: t.Name, ID: t.bucket.ID, Created: t.bucket.CreatedAt.Time(), Restoring: t.bucket.Restore != nil,
	}
}

// fetchTableDescription asks the nodes for the size of a table and the state of its indexes.
func (r *request) fetchTableDescription(ctx context.Context, t *tableInfo) (tableDescription, error) {
	bucket := t.clientBucket()
	buckets, err := r.client.ListBuckets(ctx, client.OnlyBucket(t.Name), client.WithUsage())
	if i := slices.IndexFunc(buckets, func(b client.Bucket) bool { return b.ID == bucket.ID }); i >= 0 {
		bucket = buckets[i]
	}
	var indexes []client.Index
	if err == nil && len(t.Indexes) > 0 && !bucket.Restoring {
		indexes, err = r.client.Indexes(t.Name).List(ctx)
	}
	var building []string
	for _, ix := range indexes {
		if !ix.Ready {
			building = append(building, ix.Name)
		}
	}
	d := newTableDescription(t.Schema, bucket, building, r.visibleGeneration(t))
	d.addIndexCounts(indexes)
	d.RestoreSummary = describeRestore(r.node.Metadata(), t.bucket.LastRestore())
	return d, err
}

func (r *request) describeTable(ctx context.Context, in *tableNameInput) (any, error) {
	t, err := r.refreshAndFindTable(ctx, in.TableName)
	if err != nil {
		return nil, err
	}
	d, err := r.fetchTableDescription(ctx, t)
	return jsonObject{"Table": d}, err
}

type listTablesInput struct {
	ExclusiveStartTableName *string `check:"name"`
	Limit                   *int    `check:"min=1,max=100"`
}

func (r *request) listTables(ctx context.Context, in *listTablesInput) (any, error) {
	if err := r.refreshTables(ctx); err != nil {
		return nil, err
	}
	names := []string{}
	for _, t := range r.localTables() {
		if in.ExclusiveStartTableName == nil || t.Name > *in.ExclusiveStartTableName {
			names = append(names, t.Name)
		}
	}
	if limit := *cmp.Or(in.Limit, new(100)); len(names) > limit {
		return jsonObject{"TableNames": names[:limit], "LastEvaluatedTableName": names[limit-1]}, nil
	}
	return jsonObject{"TableNames": names}, nil
}
