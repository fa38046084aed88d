package growth

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/dynamodb"
	"github.com/starling-db/starling/node/httpapi"
	"github.com/starling-db/starling/test/fake/memarchive"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/memcluster"
)

// Time is simulated, so the machine's load does not change how much periodic work a trial includes.
func TestCostFollowsWork(t *testing.T) {
	long.Test(t)
	results := Results{}
	var mu sync.Mutex
	t.Run("measure", func(t *testing.T) {
		for _, axis := range Axes {
			t.Run(string(axis), func(t *testing.T) {
				t.Parallel()
				costs := measureInMemory(t, Size{Items: 200, Deleted: 200, Buckets: 5}.Grow(axis))
				mu.Lock()
				defer mu.Unlock()
				results[axis] = costs
			})
		}
	})
	if t.Failed() {
		return
	}
	if testing.Verbose() {
		t.Log("\n" + results.Table())
	}
	for _, violation := range results.Violations() {
		t.Error(violation)
	}
	// A join copies data, so every counter must notice that there is more of it.
	const join = "Cluster.ApplyChanges, join"
	base, grown := results[Base][join], results[Items][join]
	if grown.Examined <= base.Examined || grown.BytesRead <= base.BytesRead || grown.BytesSent <= base.BytesSent {
		t.Errorf("a join costs %v, but only %v with ten times the items", base, grown)
	}
}

func measureInMemory(t *testing.T, size Size) (costs map[string]Cost) {
	synctest.Test(t, func(t *testing.T) {
		var err error
		costs, err = Measure(t.Context(), startInMemory(t), size, 1)
		if err != nil {
			t.Fatal(err)
		}
	})
	return costs
}

func TestViolations(t *testing.T) {
	base := Cost{1e6, 1e6, 1e6, 1}
	for _, c := range []struct {
		axis Axis
		cost Cost
		want int
	}{
		{Items, Cost{2e6, 2e6, 2e6, 10}, 0},
		{Items, Cost{Examined: 3e6}, 1},
		{Items, Cost{BytesRead: 3e6}, 1},
		{Deleted, Cost{BytesSent: 3e6}, 1},
		{Buckets, Cost{BytesSent: 3e6}, 0}, // known growth
	} {
		results := Results{Base: {"Cluster.CreateBucket": base}, c.axis: {"Cluster.CreateBucket": c.cost}}
		if got := results.Violations(); len(got) != c.want {
			t.Errorf("%s, %v: got %q, want %d violations", c.axis, c.cost, got, c.want)
		}
	}
}

// memoryCluster is a Cluster in a synctest bubble.
type memoryCluster struct {
	*memcluster.Cluster
	t       *testing.T
	keyFile string
	archive *memarchive.Backend
	options []node.Options           // by node number
	running map[int]*memcluster.Node // by node number

	repairInterval time.Duration
}

func startInMemory(t *testing.T) *memoryCluster {
	c := &memoryCluster{
		t: t, keyFile: filepath.Join(t.TempDir(), "key"), archive: memarchive.New(), running: map[int]*memcluster.Node{},
	}
	key := archive.Key{1}
	_, err := backup.Init(t.Context(), c.archive.Store(), key, rand.Reader)
	if err := errors.Join(err, os.WriteFile(c.keyFile, []byte(key.Text()), 0o600)); err != nil {
		t.Fatal(err)
	}
	c.Cluster = memcluster.StartWithOptions(t, c.configureNewNode, "default", "default", "default")
	for i, n := range c.Nodes {
		c.running[i] = n
	}
	return c
}

func (c *memoryCluster) configureNewNode(o *node.Options) {
	o.FS = vfs.NewCrashableMem()
	o.API = func(b *node.APIBackend) http.Handler { return dynamodb.New(b, httpapi.New(b)) }
	o.OpenArchive = func(string, store.Options) (*store.Store, error) { return c.archive.Store(), nil }
	o.Config.Archive, o.Config.ArchiveKey = "memory", c.keyFile
	o.Config.APIAddr = fmt.Sprintf("127.0.0.%d:7404", len(c.options)+1)
	o.Config.Partitions = 8
	o.Config.RepairInterval = c.repairInterval
	o.Config.ScrubRate = 0
	c.options = append(c.options, *o)
}

func (c *memoryCluster) Running() (nodes []Node) {
	for i, o := range c.options {
		if c.running[i] != nil {
			nodes = append(nodes, Node{o.Config.Name, o.Config.ClientAddr, o.Config.HTTPAddr, o.Config.APIAddr})
		}
	}
	return nodes
}

func (c *memoryCluster) Dial(ctx context.Context, addr string) (net.Conn, error) {
	if strings.HasSuffix(addr, ":7400") {
		return c.DialDirect(ctx, addr)
	}
	return c.Cluster.Dial(ctx, addr)
}

func (c *memoryCluster) SetRepairInterval(d time.Duration) {
	c.repairInterval = d
	for i := range c.options {
		c.options[i].Config.RepairInterval = d
	}
}

func (c *memoryCluster) Stop(i int) error {
	err := c.running[i].Real().Close(c.t.Context())
	c.running[i].Stop()
	delete(c.running, i)
	return err
}

func (c *memoryCluster) Crash(i int) error {
	c.options[i].FS = c.options[i].FS.(*vfs.MemFS).CrashClone(vfs.CrashCloneCfg{})
	c.running[i].Stop()
	delete(c.running, i)
	return nil
}

func (c *memoryCluster) Start(i int) error {
	configure := c.configureNewNode
	if i < len(c.options) {
		configure = func(o *node.Options) { *o = c.options[i] }
	}
	c.StartNode(c.t, configure)
	c.running[i] = c.Nodes[len(c.Nodes)-1]
	return nil
}
