package sim

import (
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/transaction"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/check/past"
	"github.com/starling-db/starling/test/fake/memarchive"
	"github.com/starling-db/starling/test/memcluster"
)

// txnBackupCluster is a test cluster with backups enabled and the linearizable buckets "a" and "b".
// Tests can pause a transaction's coordinator after any step of the commit protocol.
type txnBackupCluster struct {
	*testing.T
	c              *client.Client
	archive        *memarchive.Backend
	acceptor       *storage.Acceptor // of the first node
	key            archive.Key
	stallAfterStep atomic.Pointer[transaction.ProtocolStep]
	resume         chan struct{}
	numRestores    int
	otherKeys      []client.Key // see past.Restore
}

func withTxnBackupCluster(t *testing.T, nodes int, test func(*txnBackupCluster)) {
	bubble.Test(t, func(t *testing.T) {
		b := &txnBackupCluster{T: t, archive: memarchive.New(), key: archive.Key{1}, resume: make(chan struct{})}
		defer close(b.resume)
		keyFile := filepath.Join(t.TempDir(), "key")
		b.must(nil, os.WriteFile(keyFile, []byte(b.key.Text()), 0o600))
		b.must(backup.Init(t.Context(), b.archive.Store(), b.key, rand.Reader))
		cluster := memcluster.StartWithOptions(t, func(o *node.Options) {
			o.TransactionObserver, o.Config.Archive, o.Config.ArchiveKey = b, "/archive", keyFile
			o.OpenArchive = func(string, store.Options) (*store.Store, error) { return b.archive.Store(), nil }
		}, slices.Repeat([]string{"default"}, nodes)...)
		b.acceptor = cluster.Nodes[0].Real().Store().Acceptor()
		var err error
		b.c, err = client.Open(t.Context(), cluster.Addrs(), client.DialWith(cluster.Dial))
		b.must(nil, err)
		defer b.c.Close()
		b.must(nil, b.c.SetArchiving(t.Context(), true))
		time.Sleep(5 * time.Second)
		b.createBucket("a", client.ConflictLinearizable)
		b.createBucket("b", client.ConflictLinearizable)
		test(b)
	})
}

func (b *txnBackupCluster) must(_ any, err error) {
	b.Helper()
	if err != nil {
		b.Fatal(err)
	}
}

func (b *txnBackupCluster) checkEqual(got any, want string) {
	b.Helper()
	if fmt.Sprint(got) != want {
		b.Errorf("got %v, want %s", got, want)
	}
}

func (b *txnBackupCluster) createBucket(name string, policy client.Conflict) {
	_, _, err := b.c.CreateBucket(b.Context(), client.Bucket{Name: name, Conflict: policy})
	b.must(nil, err)
}

func (b *txnBackupCluster) item(bucket, key string) client.ItemRef {
	return client.ItemRef{Bucket: bucket, Key: client.NewKey(key, "")}
}

func (b *txnBackupCluster) add(bucket, key string, n int64) {
	b.must(b.c.Add(b.Context(), bucket, client.NewKey(key, ""), n))
}

// awaitNextSecond waits until the next whole second has passed, and returns it.
func (b *txnBackupCluster) awaitNextSecond() time.Time {
	at := time.Now().Truncate(time.Second).Add(time.Second)
	time.Sleep(time.Until(at) + 10*time.Millisecond)
	return at
}

func (b *txnBackupCluster) AfterStep(s transaction.ProtocolStep) {
	if at := b.stallAfterStep.Load(); at != nil && *at == s && b.stallAfterStep.CompareAndSwap(at, nil) {
		<-b.resume
	}
}

// startStalledTxn starts a transaction and returns once its coordinator has paused after the given step.
// finish resumes the transaction and waits for it to commit.
func (b *txnBackupCluster) startStalledTxn(at transaction.ProtocolStep, actions ...client.Action) (finish func()) {
	b.stallAfterStep.Store(&at)
	result := make(chan error, 1)
	go func() {
		_, err := b.c.Transactions().Write(b.Context(), actions, client.Timeout(time.Minute))
		result <- err
	}()
	for b.stallAfterStep.Load() != nil {
		if time.Sleep(time.Millisecond); len(result) > 0 {
			b.Fatalf("the transaction ended before step %s: %v", at, <-result)
		}
	}
	return func() {
		b.resume <- struct{}{}
		b.must(nil, <-result)
	}
}

// contents returns a bucket's values by partition key.
func (b *txnBackupCluster) contents(bucket string) map[string]string {
	out := make(map[string]string)
	for page, err := range b.c.Scan(b.Context(), bucket, client.ScanOptions{}) {
		b.must(nil, err)
		for _, item := range page.Items {
			out[string(item.Key.Partition)] = string(item.Versions[0].Value)
		}
	}
	return out
}

// restoredContents restores a bucket to the given time under a new name, and returns the copy's contents.
// It checks that reading the archive directly gives the same.
func (b *txnBackupCluster) restoredContents(bucket string, at time.Time) map[string]string {
	b.numRestores++
	to := fmt.Sprint("copy", b.numRestores)
	req := client.RestoreRequest{Bucket: bucket, At: at, To: to, Apply: true}
	b.must(b.c.RestoreBucket(b.Context(), req))
	b.awaitRestore(to)
	restore := past.Restore{Client: b.c, Archive: b.archive.Store(), Key: b.key, Request: req, OtherKeys: b.otherKeys}
	b.must(restore.Compare(b.Context()))
	return b.contents(to)
}

// awaitRestore waits up to 20 s for a bucket's restore to finish, and returns the bucket either
// way.
func (b *txnBackupCluster) awaitRestore(name string) client.Bucket {
	for deadline := time.Now().Add(20 * time.Second); ; {
		time.Sleep(2 * time.Second) // also lets all nodes learn of a new bucket
		all, err := b.c.ListBuckets(b.Context())
		b.must(nil, err)
		found := all[slices.IndexFunc(all, func(x client.Bucket) bool { return x.Name == name })]
		if !found.Restoring || time.Now().After(deadline) {
			return found
		}
	}
}

// undo runs an undo, and returns its task and a sorted description of its items.
func (b *txnBackupCluster) undo(r client.UndoRequest) (*client.Task, []string) {
	task, err := b.c.StartUndo(b.Context(), r)
	b.must(nil, err)
	task, err = b.c.WaitTask(b.Context(), task.ID, nil)
	b.must(nil, err)
	var items []string
	for item, err := range b.c.UndoItems(b.Context(), task.ID) {
		b.must(nil, err)
		items = append(items, fmt.Sprintf("%s %s %t", item.Key.Partition, item.Outcome, item.Transactional))
	}
	slices.Sort(items)
	return task, items
}
