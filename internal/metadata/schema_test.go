package metadata

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/test/long"
)

func swapSchema(t *testing.T, m *Manager, old, next string) error {
	_, err := m.Catalog().Alter(t.Context(),
		&pb.AlterBucketRequest{Name: DefaultBucket, IfSchema: []byte(old), Schema: []byte(next)})
	return err
}

func defaultSchema(m *Manager) string {
	b, _ := m.Snapshot().Bucket(DefaultBucket)
	return b.Schema
}

// No acknowledged schema change may be lost while all nodes concurrently append to the schema and
// alter the bucket over a slow, lossy network.
func TestAcknowledgedSchemaChangesAreNeverLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := bootstrapCluster(t, 3)
		c.setMessageFilter(func(_, _ ring.NodeID) bool {
			time.Sleep(rand.N(5 * time.Millisecond))
			return rand.N(10) > 0
		})
		const changes = 40
		acknowledged := make(chan string, 3*changes)
		var wg sync.WaitGroup
		for i := range 3 {
			wg.Go(func() {
				for n := range changes {
					old, suffix := defaultSchema(c.node(i)), fmt.Sprintf("(%d.%d)", i, n)
					if swapSchema(t, c.node(i), old, old+suffix) == nil {
						acknowledged <- suffix
					}
					_, _ = c.node(i).Catalog().Alter(t.Context(), &pb.AlterBucketRequest{Name: DefaultBucket})
				}
			})
		}
		wg.Wait()
		close(acknowledged)
		c.setMessageFilter(nil)
		c.converge(t)
		if len(acknowledged) == 0 {
			t.Fatal("no change was acknowledged")
		}
		for suffix := range acknowledged {
			for i := range 3 {
				if !strings.Contains(defaultSchema(c.node(i)), suffix) {
					t.Fatalf("node %d lost change %s", i, suffix)
				}
			}
		}
	})
}

func TestSchemaChangeThroughStaleNode(t *testing.T) {
	c := bootstrapCluster(t, 3)
	c.setDead(nodeID(2), true)
	if err := swapSchema(t, c.node(0), "", "first"); err != nil {
		t.Fatal(err)
	}
	c.setDead(nodeID(2), false)
	c.setDead(nodeID(0), true)
	c.start(nodeID(1))
	if err := swapSchema(t, c.node(2), "", "second"); !errors.Is(err, ErrSchemaMismatch) {
		t.Errorf("got %v, want a mismatch", err)
	}
	if got := defaultSchema(c.node(2)); got != "first" {
		t.Errorf("the node has schema %q after the mismatch", got)
	}
}

func TestSchemasCountAgainstMetadataSize(t *testing.T) {
	long.Test(t)
	m, schema := bootstrapCluster(t, 1).node(0), make([]byte, MaxSchemaBytes)
	var err error
	for i := 0; err == nil && i < maxBucketEntriesBytes/MaxSchemaBytes; i++ {
		_, _, err = m.Catalog().Create(t.Context(), &pb.Bucket{Name: fmt.Sprint(i), Schema: schema})
	}
	for _, err := range []error{err, swapSchema(t, m, "", string(schema))} {
		if !errors.Is(err, ErrInvalidBucketSettings) {
			t.Errorf("with full metadata: got %v", err)
		}
	}
	stale := m.Catalog().entry("0")
	if err := errors.Join(errorOf(m.Catalog().Drop(t.Context(), "0")), m.Catalog().mergeEntry(t.Context(), stale)); err != nil {
		t.Fatal(err)
	}
	if size := proto.Size(m.Catalog().entry("0")); size > 100 {
		t.Errorf("the dropped entry has %d bytes", size)
	}
	if err := swapSchema(t, m, "", string(schema)); err != nil {
		t.Errorf("after a drop: %v", err)
	}
}
