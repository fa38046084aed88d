package dynamodb

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/backoff"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/node/dynamodb/table"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// arnPrefix precedes a table's name in its Amazon Resource Name. Requests may use any region and account.
const arnPrefix = "arn:aws:dynamodb:us-east-1:000000000000:table/"

// tableInfo is a table's bucket with its decoded schema. Cached values must not be modified.
type tableInfo struct {
	*table.Schema
	bucket *metadata.Bucket
}

// newTableInfo decodes the schema of bucket b. It returns nil if b is not a DynamoDB table.
func newTableInfo(b *metadata.Bucket) *tableInfo {
	s, err := table.ParseSchema(b.Schema)
	if err != nil || b.Policy != causal.Linear || checkName(b.Name) != nil {
		return nil
	}
	// A table restored from a backup has the original table's schema. As in DynamoDB, it must not
	// inherit tags, deletion protection or TTL. TTL must not delete the restored items even if the
	// copy has the original's name or, in another cluster, the original's bucket ID.
	if s.Name != b.Name {
		s.Name, s.Tags, s.DeletionProtection = b.Name, nil, false
	}
	// The stored schema keeps the ignored TTL attribute until its next change, which removes it.
	if b.HasRestoredSchema() || s.TTLBucketID != b.ID {
		s.TTLAttribute = ""
	}
	if b.HasRestoredSchema() {
		s.Stream = nil
	}
	// Ignore an index in the schema unless the bucket has the Starling index that implements it. An
	// UpdateTable request that adds or deletes an index thus takes effect at the moment when the
	// Starling index is created or dropped.
	s.Indexes = slices.DeleteFunc(s.Indexes, func(ix table.Index) bool {
		native, err := b.Index(ix.Name)
		return err != nil || !hasFieldsOf(native, &ix)
	})
	return &tableInfo{s, b}
}

// tableCache avoids decoding a schema for every request. The zero value is an empty cache.
type tableCache struct {
	mu     sync.Mutex
	byName map[string]*tableInfo
}

// get returns the decoded table for bucket b, or nil if b is not a DynamoDB table.
func (c *tableCache) get(b *metadata.Bucket) *tableInfo {
	if b.Schema == "" {
		return nil
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.byName[b.Name]
	if t == nil || t.bucket != b {
		if c.byName == nil || len(c.byName) > metadata.MaxBuckets { // reset to drop deleted tables
			c.byName = map[string]*tableInfo{}
		}
		t = newTableInfo(b)
		c.byName[b.Name] = t
	}
	return t
}

// localTable looks up a table in this node's metadata. It returns nil if there is none.
func (a *api) localTable(name string) *tableInfo {
	if b, ok := a.node.Metadata().Bucket(name); ok {
		return a.tables.get(b)
	}
	return nil
}

// localTables returns the tables in this node's metadata, sorted by name.
func (a *api) localTables() (tables []*tableInfo) {
	for _, b := range a.node.Metadata().Buckets() {
		if t := a.tables.get(b); t != nil {
			tables = append(tables, t)
		}
	}
	slices.SortFunc(tables, func(a, b *tableInfo) int { return strings.Compare(a.Name, b.Name) })
	return tables
}

// parseTableName returns the table name in a parameter that holds a name or an ARN.
func parseTableName(nameOrARN string) (string, error) {
	name := nameOrARN
	if strings.HasPrefix(name, "arn:") {
		parts := strings.SplitN(name, ":", 6)
		if len(parts) < 6 || parts[2] != "dynamodb" || !strings.HasPrefix(parts[5], "table/") {
			return "", invalidf("%.300q is not the ARN of a table", nameOrARN)
		}
		name = strings.TrimPrefix(parts[5], "table/")
	}
	if err := checkName(name); err != nil {
		return "", invalidf("TableName %v", err)
	}
	return name, nil
}

// pin makes the request's later calls fail if t has been deleted and recreated. Those calls identify
// the table only by name, and the new table may have different key attributes.
func (t *tableInfo) pin(ctx context.Context) error {
	if metadata.PinBucket(ctx, t.bucket) != nil {
		return errorf(resourceNotFound, "table %s was deleted during the request", t.Name)
	}
	return nil
}

// findTable looks up a table by name or ARN, and pins it. It asks other nodes only if this node does
// not know it.
func (a *api) findTable(ctx context.Context, nameOrARN string) (*tableInfo, error) {
	name, err := parseTableName(nameOrARN)
	if err != nil {
		return nil, err
	}
	if t := a.localTable(name); t != nil {
		return t, t.pin(ctx)
	}
	return a.refreshAndFindTable(ctx, name)
}

// refreshAndFindTable is like findTable, but its result reflects every acknowledged change to the table.
func (a *api) refreshAndFindTable(ctx context.Context, nameOrARN string) (*tableInfo, error) {
	name, err := parseTableName(nameOrARN)
	if err != nil {
		return nil, err
	}
	if err := a.refreshTables(ctx); err != nil {
		return nil, err
	}
	if t := a.localTable(name); t != nil {
		return t, t.pin(ctx)
	}
	return nil, errorf(resourceNotFound, "Requested resource not found: Table: %s not found", name)
}

func (a *api) refreshTables(ctx context.Context) error {
	if !a.node.RefreshMetadata(ctx) {
		return unavailablef("cannot look up tables, because a majority of the nodes is unreachable")
	}
	return nil
}

// findAlterableTable returns the latest metadata of a table that is about to be changed or deleted. It
// fails if the table is being restored, or if the user may not alter it.
func (a *api) findAlterableTable(ctx context.Context, nameOrARN string) (*tableInfo, error) {
	t, err := a.refreshAndFindTable(ctx, nameOrARN)
	if err != nil {
		return nil, err
	}
	if t.bucket.Restore != nil {
		return nil, errorf(resourceInUse, "table %s is being restored", t.Name)
	}
	return t, a.node.CheckRequest(ctx, pb.Cluster_AlterBucket_FullMethodName, &pb.AlterBucketRequest{Name: t.Name})
}

// alterSchema calls change on a copy of a table's schema and stores the result with a compare-and-set.
// It starts again if another request has changed the schema in between.
func (a *api) alterSchema(ctx context.Context, nameOrARN string, change func(*tableInfo) error) (*tableInfo, error) {
	for attempt := 0; ; attempt++ {
		current, err := a.findAlterableTable(ctx, nameOrARN)
		if err != nil {
			return nil, err
		}
		t := newTableInfo(current.bucket)
		if err := change(t); err != nil {
			return nil, err
		}
		t.Revision = uuid.NewString()
		_, err = a.client.AlterBucket(ctx, t.Name, client.BucketChange{Schema: t.Encode(), IfSchema: t.bucket.Schema})
		if !errors.Is(err, client.ErrPrecondition) {
			return t, err
		}
		if !pauseAfterConflict(ctx, attempt) {
			return nil, errorf(resourceInUse, "other requests are changing table %s", t.Name)
		}
	}
}

// pauseAfterConflict waits for a random time before a compare-and-set is attempted again. It returns
// false if ctx ends first.
func pauseAfterConflict(ctx context.Context, attempt int) bool {
	limit := backoff.Policy{Min: 2 * time.Millisecond, Max: 16 * time.Millisecond}.Delay(attempt)
	return workers.Sleep(ctx, backoff.FullJitter(limit, rand.Uint64()))
}
