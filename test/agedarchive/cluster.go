// Package agedarchive builds a cluster of three nodes whose archive is hours or days old, and serves that
// archive with the latency of an object store. It must run in fake time.
//
// Running the nodes for a day would take far too long. They only create five buckets and the first full
// backup, and then stop. The package continues their log with the product's spool, packer and encoders,
// gives the nodes the resulting items, and starts them again.
//
// TestRecoveryFromAgedArchive in cmd/starling/internal/cli measures the recovery commands on such a cluster.
package agedarchive

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/dynamodb"
	"github.com/starling-db/starling/node/httpapi"
	"github.com/starling-db/starling/test/fake/memarchive"
)

// Options describes the archive.
type Options struct {
	// Age is the time at which the log ends, counted from the start of the test. It must be an even number of
	// seconds. The log after the last multiple of ten minutes is not packed.
	Age time.Duration
	// FullBackupInterval is the time between full backups, in whole minutes. The default is that of a node.
	FullBackupInterval time.Duration
	// PageSize is the number of names in a page of a listing. The default is 1,000, as in S3.
	PageSize int
}

// Cluster is a cluster with an aged archive.
type Cluster struct {
	*testcluster.Cluster
	Store    *Store
	Key      archive.Key
	Workload Workload
	// FullBackups holds the times of the full backups after the first, which precedes the workload.
	FullBackups []time.Time

	t       *testing.T
	folder  string // the cluster's folder in the archive
	configs []*config.Config
	// rollBackDisks return the nodes' disks to their state at the end of the workload.
	rollBackDisks [numNodes]func()
}

// Build returns a cluster whose nodes are stopped; see Cluster.Reset. It must be the first call in a
// synctest bubble.
func Build(t *testing.T, o Options) *Cluster {
	t.Helper()
	begin := time.Now()
	c := &Cluster{t: t, Store: &Store{Backend: memarchive.New(), pageSize: cmp.Or(o.PageSize, 1000)}}
	c.bootstrap()
	buckets := c.createBuckets()
	c.must(c.Client().SetArchiving(t.Context(), true))
	c.Settle()
	c.stopAll()

	c.Workload = Workload{Start: time.Now().Truncate(2 * time.Second).Add(2 * time.Second), End: begin.Add(o.Age)}
	interval := cmp.Or(o.FullBackupInterval, config.Default().BaseInterval)
	for at := c.Workload.Start.Truncate(time.Minute).Add(interval); at.Before(c.Workload.End); at = at.Add(interval) {
		c.FullBackups = append(c.FullBackups, at)
	}
	entries, _ := c.Store.page("", "", 1000)
	for _, e := range entries {
		if folder, _, ok := strings.Cut(e.Name, "/"); ok {
			c.folder = folder
		}
	}
	c.synthesize(buckets)
	for i := range numNodes {
		c.rollBackDisks[i] = c.SnapshotDisk(i)
	}
	return c
}

// bootstrap creates the archive and starts the nodes, with the default settings for backups and partitions.
func (c *Cluster) bootstrap() {
	var err error
	c.Key, err = archive.NewKey(rand.Reader)
	c.must(err)
	keyFile := filepath.Join(c.t.TempDir(), "key")
	c.must(os.WriteFile(keyFile, []byte(c.Key.Text()), 0o600))
	_, err = backup.Init(c.t.Context(), c.Store.Open(), c.Key, rand.Reader)
	c.must(err)
	c.Cluster = testcluster.New(c.t, testcluster.Options{
		Nodes: numNodes,
		Configure: func(_ int, cfg *config.Config) {
			cfg.Archive, cfg.ArchiveKey, cfg.Partitions = "/archive", keyFile, config.Default().Partitions
			c.configs = append(c.configs, cfg)
		},
		OpenArchive: func(string, store.Options) (*store.Store, error) { return c.Store.Open(), nil },
		API:         func(b *node.APIBackend) http.Handler { return dynamodb.New(b, httpapi.New(b)) },
	})
}

func (c *Cluster) createBuckets() []*bucket {
	_, err := c.CallDynamoDB("CreateTable", `{"TableName":"`+Orders+`","BillingMode":"PAY_PER_REQUEST",
		"AttributeDefinitions":[{"AttributeName":"id","AttributeType":"S"}],
		"KeySchema":[{"AttributeName":"id","KeyType":"HASH"}]}`)
	c.must(err)
	cl := c.Client()
	for _, b := range []client.Bucket{
		{Name: Carts}, {Name: Profiles}, {Name: Sessions, Conflict: client.ConflictLWW},
		{Name: Accounts, Conflict: client.ConflictLinearizable},
	} {
		_, _, err := cl.CreateBucket(c.t.Context(), b)
		c.must(err)
	}
	buckets := []*bucket{
		{name: Carts, policy: causal.Siblings}, {name: Profiles, policy: causal.Siblings},
		{name: Sessions, policy: causal.LastWriteWins},
		{name: Accounts, policy: causal.Linear}, {name: Orders, policy: causal.Linear},
	}
	created, err := cl.ListBuckets(c.t.Context())
	c.must(err)
	for _, b := range buckets {
		b.states = make(map[string]causal.State)
		for _, other := range created {
			if other.Name == b.name {
				b.id = other.ID
			}
		}
	}
	return buckets
}

// Reset returns the archive and the nodes' disks to the end of the workload, and starts all nodes as new
// processes with the given request timeout. It returns as soon as they are ready.
func (c *Cluster) Reset(requestTimeout time.Duration) {
	c.t.Helper()
	c.stopAll()
	c.Store.deleteNewerThan(c.Workload.End)
	for i := range numNodes {
		c.rollBackDisks[i]()
		c.rollBackDisks[i] = c.SnapshotDisk(i)
		c.configs[i].RequestTimeout = requestTimeout
		c.Start(i)
	}
	c.WaitReady()
}

// stopAll stops the nodes at once, so that none archives a header without the others.
func (c *Cluster) stopAll() {
	var stopping sync.WaitGroup
	for i := range numNodes {
		stopping.Go(func() { c.Stop(i) })
	}
	stopping.Wait()
}

// CallDynamoDB sends a request to the first node's DynamoDB API, and returns the body of the response.
func (c *Cluster) CallDynamoDB(operation, input string) (string, error) {
	return c.callAPI(http.MethodPost, "/", input, http.Header{"X-Amz-Target": {"DynamoDB_20120810." + operation}})
}

// GetHTTP sends a GET request to the first node's HTTP API, and returns the body of the response.
func (c *Cluster) GetHTTP(path string) (string, error) {
	return c.callAPI(http.MethodGet, path, "", http.Header{})
}

func (c *Cluster) callAPI(method, path, input string, header http.Header) (string, error) {
	url := "http://" + c.Node(0).Addrs().API + path
	request, err := http.NewRequestWithContext(c.t.Context(), method, url, strings.NewReader(input))
	if err != nil {
		return "", err
	}
	request.Header = header
	response, err := c.HTTPClient().Do(request)
	if err != nil {
		return "", err
	}
	defer func() { _ = response.Body.Close() }() // the body has been read
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", response.Status, body)
	}
	return string(body), err
}

func (c *Cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}
