package scenario

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/transaction"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/check/transactions"
	"github.com/starling-db/starling/test/memcluster"
)

// staller stops one coordinator after it has written its record, until resume is closed.
type staller struct {
	isArmed atomic.Bool
	resume  chan struct{}
}

func (s *staller) AfterStep(step transaction.ProtocolStep) {
	if step == transaction.StepBegun && s.isArmed.Swap(false) {
		<-s.resume
	}
}

// corruptRecords corrupts one replica of each transaction record, spread evenly over the nodes.
func corruptRecords(t *testing.T, c *memcluster.Cluster) {
	first := c.Nodes[0].Real().Store()
	bucket := must(transactions.Inspect(t.Context(), first)).BucketIDs[len(transactions.Buckets)]
	records, _, err := first.Range(t.Context(), storage.RangeRequest{Bucket: bucket})
	if err != nil || len(records) == 0 {
		t.Fatalf("found %d records: %v", len(records), err)
	}
	for i, r := range records {
		faults := c.Nodes[i%len(c.Nodes)].Real().Store().FaultInjector()
		if err := faults.InjectCorruption(t.Context(), must(storage.DecodeRangeKey(bucket, r.Key))); err != nil {
			t.Fatal(err)
		}
	}
}

func TestRecoveryContinuesPastCorruptRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &staller{resume: make(chan struct{})}
		defer close(s.resume)
		c := memcluster.StartWithOptions(t, func(o *node.Options) { o.TransactionObserver = s }, "a", "b", "c")
		must(transactions.Open(t.Context(), transactions.Options{Addrs: c.Addrs(), Dial: c.Dial})).Close() // creates the buckets
		db := must(client.Open(t.Context(), c.Addrs(), client.DialWith(c.Dial)))
		defer db.Close()
		var actions []client.Action
		for _, bucket := range transactions.Buckets {
			actions = append(actions, client.ItemRef{Bucket: bucket, Key: client.NewKey("k", "")}.Add(1))
		}
		for range 30 {
			must(db.Transactions().Write(t.Context(), actions))
		}
		time.Sleep(time.Second)
		corruptRecords(t, c)

		s.isArmed.Store(true)
		if _, err := db.Transactions().Write(t.Context(), actions, client.Timeout(100*time.Millisecond)); err == nil {
			t.Fatal("the stalled transaction committed")
		}
		time.Sleep(transactions.RecoveryTimeout)
		for _, n := range c.Nodes {
			in, err := transactions.Inspect(t.Context(), n.Real().Store())
			if err != nil || len(in.Records) > 0 {
				t.Errorf("%s has the unfinished records %q (error: %v)", n.Name, in.Records, err)
			}
		}
	})
}
