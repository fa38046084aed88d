package integration

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"iter"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	archived "github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/test/fake/memarchive"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/memcluster"
)

// maxRPO is the recovery point objective while some nodes cannot reach the archive.
const maxRPO = 10 * time.Second

const slowUpload = 3 * time.Second

// linkFault is a fault between one node and the archive.
type linkFault int

const (
	linkHealthy linkFault = iota
	linkDenied
	linkHangs
	linkSlow // each upload takes slowUpload
	// linkVerySlow takes longer than maxRPO for each upload.
	linkVerySlow
	// linkTornWrite leaves one damaged log object in the archive, and then becomes linkDenied.
	linkTornWrite
	// linkDeliversLate hangs like linkHangs, but keeps uploads for deliverDelayedUploads.
	linkDeliversLate
)

var uploadDelays = map[linkFault]time.Duration{linkSlow: slowUpload, linkVerySlow: maxRPO + 2*time.Second}

// archiveProxyFixture is an in-memory cluster in which each node's link to the archive can fail separately.
// A node whose link fails uploads through a peer, its proxy.
type archiveProxyFixture struct {
	*testing.T
	key            archive.Key
	keyFile        string
	archiveBackend *memarchive.Backend
	cluster        *memcluster.Cluster
	client         *client.Client
	writes         []ackedWrite
	allowPartial   bool // restores must skip damaged objects

	mu             sync.Mutex
	faults         map[string]linkFault // by node name
	uploadAttempts map[string]int       // Create calls by object name
	uploaders      map[string]string    // node names by object name
	delayedUploads map[string][]byte
}

// ackedWrite is an acknowledged write. An empty value is a delete.
type ackedWrite struct {
	bucket, key, value string
	at                 time.Time
}

func startProxyFixture(t *testing.T) *archiveProxyFixture {
	w := newProxyFixture(t)
	w.startWithArchiving(5, w.storeForNode)
	return w
}

// newProxyFixture returns a archiveProxyFixture that has an archive but no cluster yet.
func newProxyFixture(t *testing.T) *archiveProxyFixture {
	w := &archiveProxyFixture{
		T: t, key: archive.Key{1}, keyFile: filepath.Join(t.TempDir(), "key"), archiveBackend: memarchive.New(),
		faults: map[string]linkFault{}, uploadAttempts: map[string]int{},
		uploaders: map[string]string{}, delayedUploads: map[string][]byte{},
	}
	must(t, os.WriteFile(w.keyFile, []byte(w.key.Text()), 0o600))
	_, err := backup.Init(t.Context(), w.archiveBackend.Store(), w.key, rand.Reader)
	must(t, err)
	return w
}

// startWithArchiving starts the cluster and enables backups.
func (w *archiveProxyFixture) startWithArchiving(nodes int, open func(string) *store.Store) {
	w.cluster, w.client = w.startCluster("test", nodes, open)
	must(w, w.client.SetArchiving(w.Context(), true))
	time.Sleep(5*time.Second + 300*time.Millisecond) // writes stay clear of second boundaries
}

func (w *archiveProxyFixture) startCluster(
	name string, nodes int, open func(string) *store.Store,
) (*memcluster.Cluster, *client.Client) {
	c := memcluster.StartWithOptions(w, func(o *node.Options) {
		o.Config.Cluster, o.Config.Archive, o.Config.ArchiveKey = name, "memory", w.keyFile
		o.Config.Partitions = 16
		o.OpenArchive = func(string, store.Options) (*store.Store, error) { return open(o.Config.Name), nil }
	}, slices.Repeat([]string{"default"}, nodes)...)
	cl, err := client.Open(w.Context(), c.Addrs(), client.DialWith(c.Dial))
	must(w, err)
	w.Cleanup(func() { must(w, cl.Close()) })
	return c, cl
}

func (w *archiveProxyFixture) setFault(fault linkFault, nodes ...string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, name := range nodes {
		w.faults[name] = fault
	}
}

func (w *archiveProxyFixture) fault(node string) linkFault {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.faults[node]
}

// storeForNode returns the archive store for one node, which applies that node's current linkFault.
func (w *archiveProxyFixture) storeForNode(node string) *store.Store {
	direct := w.archiveBackend.Store()
	applyFault := func(ctx context.Context) error {
		switch w.fault(node) {
		case linkDenied:
			return store.ErrDenied
		case linkHangs, linkDeliversLate:
			<-ctx.Done()
		}
		return ctx.Err()
	}
	var s memarchive.Overrides
	s.Create = func(ctx context.Context, name string, object io.Reader, size int64) error {
		b, err := io.ReadAll(object)
		if err != nil {
			return err
		}
		w.mu.Lock()
		if w.uploadAttempts[name]++; w.faults[node] == linkDeliversLate {
			w.delayedUploads[name] = b
		}
		if w.faults[node] == linkTornWrite && strings.Contains(name, "/log/") {
			w.faults[node] = linkDenied
			w.archiveBackend.MutateObject(name, func([]byte) []byte { return b[:20] })
		}
		w.mu.Unlock()
		if delay, ok := uploadDelays[w.fault(node)]; ok {
			select {
			case <-time.After(delay):
			case <-ctx.Done():
			}
		}
		if err := applyFault(ctx); err != nil {
			return err
		}
		w.mu.Lock()
		w.uploaders[name] = node
		w.mu.Unlock()
		return direct.Create(ctx, name, bytes.NewReader(b), size)
	}
	s.Read = func(ctx context.Context, name string, from, size int64) (io.ReadCloser, error) {
		if err := applyFault(ctx); err != nil {
			return nil, err
		}
		return direct.Read(ctx, name, from, size)
	}
	s.List = func(ctx context.Context, prefix, after string) iter.Seq2[store.Entry, error] {
		if err := applyFault(ctx); err != nil {
			return func(yield func(store.Entry, error) bool) { yield(store.Entry{}, err) }
		}
		return direct.List(ctx, prefix, after)
	}
	return s.Apply(direct)
}

// deliverDelayedUploads completes the delayed uploads, as a store without conditional writes would.
func (w *archiveProxyFixture) deliverDelayedUploads() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.delayedUploads) == 0 {
		w.Fatal("no upload was delayed")
	}
	for name, b := range w.delayedUploads {
		w.archiveBackend.MutateObject(name, func([]byte) []byte { return b })
	}
}

// nodeNames returns the node names, starting with the node that uploads the cluster metadata.
func (w *archiveProxyFixture) nodeNames() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	names := []string{"n1", "n2", "n3", "n4", "n5"}
	for name, node := range w.uploaders {
		if strings.Contains(name, archive.MetadataPrefix) {
			at := slices.Index(names, node)
			return slices.Concat(names[at:], names[:at])
		}
	}
	w.Fatal("the archive has no cluster metadata")
	return nil
}

var proxyBuckets = []client.Bucket{{Name: "plain"}, {Name: "single", N: 1}, {Name: "linear", Conflict: client.ConflictLinearizable}}

func (w *archiveProxyFixture) createBuckets() {
	for _, b := range proxyBuckets {
		_, _, err := w.client.CreateBucket(w.Context(), b)
		must(w, err)
	}
}

// write sets or deletes a key. Each key is set once and deleted at most once.
func (w *archiveProxyFixture) write(bucket, key, value string) {
	var err error
	if value == "" {
		_, err = w.client.Delete(w.Context(), bucket, client.NewKey(key, ""))
	} else {
		_, err = w.client.Set(w.Context(), bucket, client.NewKey(key, ""), []byte(value))
	}
	must(w, err)
	w.writes = append(w.writes, ackedWrite{bucket, key, value, time.Now()})
}

// runWorkload writes to all buckets once a second. It returns the worst RPO that it observed: the
// lag of the archive's latest restorable time.
func (w *archiveProxyFixture) runWorkload(seconds int) (rpo time.Duration) {
	for range seconds {
		time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(1300 * time.Millisecond)))
		for _, b := range proxyBuckets {
			first := len(w.writes)
			for range 4 {
				w.write(b.Name, numberedName("k", len(w.writes)), rand.Text())
			}
			if old := w.writes[first/2]; old.value != "" {
				w.write(old.bucket, old.key, "")
			}
		}
		folders, err := archived.ListClusterFolders(w.Context(), w.archiveBackend.Store())
		must(w, err)
		h, err := archived.Read(w.Context(), w.archiveBackend.Store().Sub(folders[0]), w.key)
		must(w, err)
		rpo = max(rpo, time.Since(h.Frontier.Next().Time()))
	}
	return rpo
}

func (w *archiveProxyFixture) runWorkloadAndCheckRPO(durationSeconds int) {
	w.Helper()
	rpo := w.runWorkload(durationSeconds)
	if w.Logf("RPO %v", rpo); rpo > maxRPO {
		w.Errorf("the archive was %v behind, want at most %v", rpo, maxRPO)
	}
}

// wantProblems checks which nodes report a problem, and that each report contains text.
func (w *archiveProxyFixture) wantProblems(text string, nodes ...string) {
	w.Helper()
	a, err := w.client.DescribeArchive(w.Context())
	must(w, err)
	for _, n := range a.Nodes {
		if want := slices.Contains(nodes, n.Name); want != (n.Problem != "") || want && !strings.Contains(n.Problem, text) {
			w.Errorf("node %s reports %q; want %q from %v only", n.Name, n.Problem, text, nodes)
		}
	}
}

// checkRestoreAfterLoss restores the current archive into a new cluster, and compares each bucket with
// the acknowledged writes.
func (w *archiveProxyFixture) checkRestoreAfterLoss() {
	w.Helper()
	lost, backend := time.Now(), w.archiveBackend.Clone()
	for _, n := range w.cluster.Nodes {
		n.Stop()
	}
	_, cl := w.startCluster("new", 1, func(string) *store.Store { return backend.Store() })
	for _, b := range proxyBuckets {
		r, err := cl.RestoreBucket(w.Context(), client.RestoreRequest{
			Bucket: b.Name, To: b.Name, Apply: true, AllowPartial: w.allowPartial,
		})
		must(w, err)
		if lost.Sub(r.At) > maxRPO || !r.Exact.IsZero() {
			w.Errorf("bucket %s: restored %+v after a loss at %v", b.Name, r, lost)
		}
		want := map[string]string{}
		for _, write := range w.writes {
			if write.bucket == b.Name && write.at.Before(r.At) {
				want[write.key] = write.value
			}
		}
		maps.DeleteFunc(want, func(_, value string) bool { return value == "" })
		got, err := scanValues(w.Context(), cl, b.Name)
		for deadline := time.Now().Add(time.Minute); err != nil && time.Now().Before(deadline); {
			time.Sleep(time.Second) // the bucket opens when the restore is done
			got, err = scanValues(w.Context(), cl, b.Name)
		}
		if must(w, err); len(want) == 0 || !maps.Equal(got, want) {
			w.Errorf("bucket %s: the %d restored items differ from the %d written items", b.Name, len(got), len(want))
		}
	}
}

func scanValues(ctx context.Context, cl *client.Client, bucket string) (map[string]string, error) {
	values := map[string]string{}
	for page, err := range cl.Scan(ctx, bucket, client.ScanOptions{}) {
		if err != nil {
			return nil, err
		}
		for _, item := range page.Items {
			if len(item.Versions) != 1 {
				return nil, errors.New("an item has siblings")
			}
			values[string(item.Key.Partition)] = string(item.Versions[0].Value)
		}
	}
	return values, nil
}

// TestArchiveProxyTotalLoss checks that a cluster is restorable within the RPO if it is lost while
// some nodes cannot reach the archive. The buckets are created during that outage, and the node
// that uploads the cluster metadata is among those affected.
func TestArchiveProxyTotalLoss(t *testing.T) {
	for _, test := range []struct {
		name    string
		fault   linkFault
		nodes   int
		problem string
	}{
		{"denied", linkDenied, 1, "access denied (node n"},
		{"hangs", linkHangs, 1, "did not respond (node n"},
		{"hangs", linkHangs, 2, "on its behalf"},
		{"denied", linkDenied, 4, "on its behalf"},
	} {
		t.Run(fmt.Sprintf("%s-%d", test.name, test.nodes), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := startProxyFixture(t)
				failing := w.nodeNames()[:test.nodes]
				w.setFault(test.fault, failing...)
				w.createBuckets()
				w.runWorkloadAndCheckRPO(22)
				w.wantProblems(test.problem, failing...)
				w.checkRestoreAfterLoss()
			})
		})
	}
}

// TestArchiveProxyLateUploads lets abandoned uploads complete after their retries have succeeded.
// They must not change the archive, even if the direct upload and all proxies failed before the
// retry.
func TestArchiveProxyLateUploads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := startProxyFixture(t)
		w.createBuckets()
		w.runWorkload(3)
		nodes := w.nodeNames()
		w.setFault(linkDenied, nodes...)
		w.setFault(linkDeliversLate, nodes[0])
		w.runWorkload(70) // longer than the deadline of an upload
		w.setFault(linkHealthy, nodes[1:]...)
		w.runWorkload(15)
		w.runWorkloadAndCheckRPO(15)
		w.setFault(linkHangs, nodes[0])
		w.runWorkload(6) // until a proxy has uploaded the last delayed object
		before := w.archiveBackend.Names()
		w.deliverDelayedUploads()
		for _, name := range w.archiveBackend.Names() {
			if strings.Contains(name, "/log/") && !slices.Contains(before, name) {
				t.Errorf("the abandoned upload %s was retried under another name", name)
			}
		}
		w.checkRestoreAfterLoss()
	})
}

// TestArchiveProxyFailover breaks the link of a proxy that is in use, and then repairs all links.
func TestArchiveProxyFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := startProxyFixture(t)
		w.createBuckets()
		w.setFault(linkHangs, "n1")
		w.runWorkloadAndCheckRPO(8)
		a, err := w.client.DescribeArchive(t.Context())
		must(t, err)
		problem := a.Nodes[slices.IndexFunc(a.Nodes, func(n client.ArchivingNode) bool { return n.Name == "n1" })].Problem
		_, proxy, _ := strings.Cut(problem, "(node ")
		w.setFault(linkHangs, proxy[:2])
		w.runWorkloadAndCheckRPO(15)
		w.wantProblems("on its behalf", "n1", proxy[:2])
		w.setFault(linkHealthy, "n1", proxy[:2])
		time.Sleep(25 * time.Second) // an idle cluster recovers too
		w.wantProblems("")
		w.runWorkload(4)
		w.checkRestoreAfterLoss()
	})
}

// TestArchiveProxyBulkObjects checks that full backups and packs (merged log objects) reach the
// archive through proxies, even if they do not fit in one peer message.
func TestArchiveProxyBulkObjects(t *testing.T) {
	long.Test(t)
	synctest.Test(t, func(t *testing.T) {
		w := startProxyFixture(t)
		w.createBuckets()
		w.setFault(linkDenied, "n1", "n2", "n3", "n4")
		for i := range 64 {
			value := make([]byte, 512<<10)
			_, _ = rand.Read(value) // never fails
			w.write("single", numberedName("large", i), string(value))
		}
		time.Sleep(11 * time.Minute)
		fullBackups, packs := map[[16]byte]bool{}, map[[16]byte]bool{}
		for _, full := range w.archiveBackend.Names() {
			_, name, _ := strings.Cut(full, "/")
			if n, ok := archive.ParseName(name); ok && n.Kind == archive.KindFullBackup {
				fullBackups[n.Node] = true
			} else if ok && n.NumEarlierMerged > 0 {
				packs[n.Node] = true
			}
		}
		if len(fullBackups) != 5 || len(packs) != 5 {
			t.Errorf("%d nodes have full backups and %d have packs, want 5 and 5", len(fullBackups), len(packs))
		}
		w.runWorkload(6)
		w.checkRestoreAfterLoss()
	})
}

// TestArchiveProxyAddsNoLoad checks that proxies do not multiply the requests to an archive that is
// slow or unavailable for all nodes, and that a slow archive still accepts proxied objects.
func TestArchiveProxyAddsNoLoad(t *testing.T) {
	long.Test(t)
	synctest.Test(t, func(t *testing.T) {
		w := startProxyFixture(t)
		w.createBuckets()
		nodes := w.nodeNames()
		measure := func(fault linkFault) (requests, objects int) {
			w.setFault(fault, nodes...)
			w.runWorkload(15)
			w.mu.Lock()
			clear(w.uploadAttempts)
			w.mu.Unlock()
			w.runWorkload(30)
			w.mu.Lock()
			defer w.mu.Unlock()
			for name, n := range w.uploadAttempts {
				if strings.Contains(name, "/log/") {
					requests, objects = requests+n, objects+1
				}
			}
			return requests, objects
		}
		if requests, objects := measure(linkSlow); requests != objects || objects == 0 {
			t.Errorf("a slow archive got %d requests for %d objects", requests, objects)
		}
		w.wantProblems("")
		w.setFault(linkDenied, nodes[0])
		if rpo := w.runWorkload(20); rpo > maxRPO+slowUpload {
			t.Errorf("a slow archive was %v behind", rpo)
		}
		if requests, _ := measure(linkDenied); requests > 5*4 { // each node retries every 10 s
			t.Errorf("an unavailable archive got %d requests in 30 s", requests)
		}
		w.wantProblems("failed to upload", nodes...)
		w.setFault(linkHealthy, nodes[1:]...)
		w.runWorkload(25)
		w.wantProblems("on its behalf", nodes[0])
		w.checkRestoreAfterLoss()
	})
}

// TestArchiveProxySlowLink checks that a node switches to a proxy if its link works but is too slow
// for the RPO. All links start out slow, so the node has already adapted to that latency.
func TestArchiveProxySlowLink(t *testing.T) {
	long.Test(t)
	synctest.Test(t, func(t *testing.T) {
		w := startProxyFixture(t)
		w.createBuckets()
		nodes := w.nodeNames()
		w.setFault(linkVerySlow, nodes...)
		w.runWorkload(30)
		w.setFault(linkHealthy, nodes[1:]...)
		w.runWorkload(55)
		w.runWorkloadAndCheckRPO(30)
		w.wantProblems("on its behalf", nodes[0])
		w.checkRestoreAfterLoss()
	})
}

// TestArchiveSlowStoreGetsMetadata slows the archive so that log segments are always waiting for
// upload. The backlog must not starve the upload of a new bucket's metadata, or keep a resolved
// problem from being cleared.
func TestArchiveSlowStoreGetsMetadata(t *testing.T) {
	long.Test(t)
	synctest.Test(t, func(t *testing.T) {
		w := startProxyFixture(t)
		w.createBuckets()
		nodes := w.nodeNames()
		w.setFault(linkDenied, nodes...)
		w.runWorkload(5)
		w.setFault(linkSlow, nodes...)
		w.runWorkload(20)
		w.wantProblems("")
		countMetadataObjects := func() int {
			return len(slices.DeleteFunc(w.archiveBackend.Names(), func(name string) bool { return !strings.Contains(name, archive.MetadataPrefix) }))
		}
		before := countMetadataObjects()
		_, _, err := w.client.CreateBucket(t.Context(), client.Bucket{Name: "late"})
		must(t, err)
		if w.runWorkload(10); countMetadataObjects() == before {
			t.Error("the new bucket's metadata is not in the archive")
		}
	})
}

// TestArchiveProxyNameTaken makes a proxy find a damaged object under the name that it is asked to
// write. The sender must upload the same changes under the next name.
func TestArchiveProxyNameTaken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := startProxyFixture(t)
		w.createBuckets()
		w.runWorkload(3)
		w.setFault(linkTornWrite, "n1")
		w.runWorkload(15)
		w.wantProblems("on its behalf", "n1")
		a, err := w.client.DescribeArchive(t.Context())
		if must(t, err); time.Since(a.Until) > maxRPO {
			t.Errorf("the archive ends at %v, %v ago", a.Until, time.Since(a.Until))
		}
		w.allowPartial = true
		w.checkRestoreAfterLoss()
	})
}
