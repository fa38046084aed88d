// Package writer generates the golden data. It is compiled only inside the source tree of an earlier
// release, so it uses that release's import paths and names, which never change. The tests in
// test/compat/data must print records, items and buckets in the same formats.
package writer

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/compat/release"
)

var writeFlag = flag.String("write", "", "directory that TestWrite writes new data into; -rewrite passes it to each release")

const (
	nodes = 4
	// away is the index of the node that is stopped so that the others store hints for it.
	away = 3
	// century is a TTL long enough that it never expires in a test.
	century = 100 * 365 * 24 * time.Hour
)

// written is the time on the nodes' clocks when they write the data. It is in the past on any
// machine that later opens the data.
var written = time.Date(2025, 1, 1, 0, 0, 0, 0, time.UTC)

func nodeName(i int) string { return fmt.Sprint("n", i+1) }

// start returns a cluster of stopped nodes, with their data directories in dir and their clocks set
// to now.
func start(t *testing.T, dir string, now time.Time) *testcluster.Cluster {
	t.Helper()
	opts := stoppedCluster
	opts.Nodes = nodes
	opts.RealDisk = true
	addSpares(&opts)
	opts.Configure = func(i int, o *config.Config) {
		o.Dir, o.Partitions = filepath.Join(dir, nodeName(i)), 16
		configureArchive(dir, o)
		configureRegions(i, o)
	}
	c := testcluster.New(t, opts)
	for i := range nodes + spares {
		setClockOffset(c, i, time.Until(now))
	}
	return c
}

// TestWrite generates the golden data of the release in whose source tree it runs.
func TestWrite(t *testing.T) {
	if *writeFlag == "" {
		t.Fatal("the -write flag is required")
	}
	dir := filepath.Join(t.TempDir(), "nodes")
	initArchive(t, dir)
	c := start(t, dir, written)
	for i := range nodes {
		c.Start(i)
	}
	c.WaitReady()
	w := &writer{t: t, c: c, cl: c.Client(), dir: dir, keys: map[string][]client.Key{}}
	w.heal()
	w.buckets()
	w.loseNode()
	for _, b := range buckets {
		w.items(b.Name)
	}
	w.touch("grown")
	w.resize("grown", 3)
	placed := w.writePlaced()
	w.moreBuckets()
	w.limitBuckets()
	w.markExpendable()
	w.discardValues()
	w.retryWrites("grown")
	linear := w.writeLinearAndArchive()
	// Restart the nodes to flush the earlier writes to SSTables. Later writes stay in the WAL.
	for i := range nodes {
		c.Stop(i)
		c.Start(i)
	}
	c.WaitReady()
	items := w.read(slices.Concat(buckets[1:], linear, placed)...)
	c.Stop(away)
	w.miss()
	w.retryWrites("default")
	w.overflow()
	w.raiseW()
	w.awaitAbsence()
	items = append(items, w.read(buckets[0])...)
	settings := listBuckets(t, w.cl)
	for i := range nodes {
		c.Stop(i)
	}
	if err := save(*writeFlag, dir, items, settings); err != nil {
		t.Fatal(err)
	}
}

// save writes the golden files: a tarball of the data directories, and the listings of their
// buckets, items and records.
func save(to, dir string, items []item, settings string) error {
	if err := release.Pack(dir, filepath.Join(to, "nodes.tar.gz")); err != nil {
		return err
	}
	lines, err := writeItems(items)
	if err != nil {
		return err
	}
	records, err := list(dir)
	if err != nil {
		return err
	}
	for name, text := range map[string]string{"buckets.txt": settings, "items.json": lines, "records.txt": records} {
		if err := os.WriteFile(filepath.Join(to, name), []byte(text), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// buckets lists the buckets of the golden data. The first exists in every cluster.
var buckets = []client.Bucket{
	{Name: "default"},
	{Name: "grown", N: 2},
	{Name: "last", N: 3, Conflict: client.ConflictLWW, Durability: client.DurabilityMemory},
	{Name: "lasting", N: 3, TTL: century},
	{Name: "single", N: 1, R: client.One, W: client.One},
}

// writer writes the golden data to a cluster.
type writer struct {
	t  *testing.T
	c  *testcluster.Cluster
	cl *client.Client
	// dir holds the data directories and the archive.
	dir string
	// keys lists the keys written so far, by bucket.
	keys map[string][]client.Key
}

func (w *writer) buckets() {
	w.t.Helper()
	for _, b := range buckets[1:] {
		if _, _, err := w.cl.CreateBucket(w.t.Context(), b); err != nil {
			w.t.Fatalf("create %s: %v", b.Name, err)
		}
	}
}

func (w *writer) put(bucket, partition, sort, value string, o ...client.CallOption) *client.Written {
	w.t.Helper()
	key := client.NewKey(partition, sort)
	if !slices.ContainsFunc(w.keys[bucket], func(k client.Key) bool { return k.String() == key.String() }) {
		w.keys[bucket] = append(w.keys[bucket], key)
	}
	done, err := w.cl.Put(w.t.Context(), bucket, key, []byte(value), o...)
	if err != nil {
		w.t.Fatalf("put %s/%q/%q: %v", bucket, partition, sort, err)
	}
	return done
}

func (w *writer) delete(bucket, partition, sort string, o ...client.CallOption) {
	w.t.Helper()
	if _, err := w.cl.Delete(w.t.Context(), bucket, client.NewKey(partition, sort), o...); err != nil {
		w.t.Fatalf("delete %s/%q/%q: %v", bucket, partition, sort, err)
	}
}

// items writes sample items to bucket b: binary, empty and large values, sort keys, siblings,
// overwrites, deletes and TTLs.
func (w *writer) items(b string) {
	w.t.Helper()
	w.put(b, "plain", "", "value")
	w.put(b, "\x00\xff/binary\n", "\xfe\x00", "\x00\x01\xff")
	w.put(b, "empty", "", "")
	w.put(b, "large", "", strings.Repeat("0123456789abcdef", 8<<10))
	for i := range 5 {
		w.put(b, "sorted", fmt.Sprint("key ", i), fmt.Sprint("value ", i))
	}
	w.put(b, "siblings", "", "first")
	w.put(b, "siblings", "", "second")
	w.put(b, "siblings", "", "third")
	first := w.put(b, "replaced", "", "old")
	w.put(b, "replaced", "", "new", client.WithContext(first.Context))
	w.put(b, "deleted", "", "gone")
	w.delete(b, "deleted", "")
	first = w.put(b, "deleted and written", "", "gone")
	w.put(b, "deleted and written", "", "there")
	w.delete(b, "deleted and written", "", client.WithContext(first.Context))
	w.put(b, "expires late", "", "there", client.TTL(century))
	w.put(b, "expires soon", "", "gone by the time it is opened", client.TTL(time.Hour))
}

// miss writes items while one node is down, so that the other nodes store hints for it.
func (w *writer) miss() {
	w.t.Helper()
	for i := range 8 {
		w.put("default", fmt.Sprint("missed ", i), "", "written while a node was away")
	}
	w.delete("default", "plain", "")
	w.put("default", "replaced", "", "sibling of a node that was away")
}

// read reads back every item that was written to the given buckets.
func (w *writer) read(from ...client.Bucket) (items []item) {
	w.t.Helper()
	for _, b := range from {
		for _, key := range w.keys[b.Name] {
			items = append(items, read(w.t, w.cl, b.Name, key, client.Default))
		}
	}
	return items
}

// resize changes a bucket's replication factor to n and waits for the rebalance.
func (w *writer) resize(bucket string, n int) {
	w.t.Helper()
	change := client.Staging{Changes: []client.RingChange{{Kind: client.ResizeBucket, Bucket: bucket, N: n}}}
	if _, err := w.cl.StageChanges(w.t.Context(), change); err != nil {
		w.t.Fatal(err)
	}
	_, task, err := w.cl.ApplyChanges(w.t.Context(), "")
	if err != nil {
		w.t.Fatal(err)
	}
	done, err := w.cl.WaitTask(w.t.Context(), task, nil)
	if err != nil || done.State != client.TaskDone {
		w.t.Fatalf("resize %s: %+v, %v", bucket, done, err)
	}
}
