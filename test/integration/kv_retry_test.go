package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/replica"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

// attemptOptions returns the options of a write with a new request ID.
func attemptOptions(t *testing.T, db *client.Client, attempt client.Attempt) []client.CallOption {
	id, err := db.NewRequestID()
	must(t, err)
	return []client.CallOption{client.WithRequestID(id), client.WithAttempt(attempt)}
}

// numMarks returns the highest number of marks that a replica has for a key.
func (c *cluster) numMarks(bucket, k string) (most int) {
	for i := range c.Size() {
		most = max(most, len(c.replicaState(i, bucket, key(k, "")).Marks))
	}
	return most
}

// A slow first attempt gets no mark if it says what it is.
func TestOnlyRetriesAreMarked(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3})
		db := c.Client()
		for i, tc := range []struct {
			attempt  client.Attempt
			age      time.Duration
			numMarks int
		}{
			{0, 0, 0}, {client.FirstAttempt, 5 * time.Second, 0}, {0, 100 * time.Millisecond, 1}, {client.RetryAttempt, 0, 1},
		} {
			time.Sleep(5 * time.Second)
			opts, k := attemptOptions(t, db, tc.attempt), fmt.Sprint(i)
			time.Sleep(tc.age)
			_, err := db.Put(t.Context(), "default", client.NewKey(k, ""), nil, append(opts, client.W(client.All))...)
			must(t, err)
			if got := c.numMarks("default", k); got != tc.numMarks {
				t.Errorf("%+v: the item has %d marks", tc, got)
			}
		}
	})
}

func TestFullListOfMarksRefusesOnlyRetries(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: withRepairInterval(10 * time.Second)})
		db := c.Client()
		set := func(attempt client.Attempt) error {
			opts := attemptOptions(t, db, attempt)
			time.Sleep(60 * time.Millisecond)
			_, err := db.Set(t.Context(), "default", client.NewKey("k", ""), nil, opts...)
			return err
		}
		for range causal.MaxMarks { // the client would outwait an earlier call each time, until the marks are released
			time.Sleep(60 * time.Millisecond)
			c.put(0, &pb.PutRequest{
				Key: key("k", ""), Context: []byte("*"), Attempt: pb.Attempt_ATTEMPT_RETRY,
				Options: &pb.WriteOptions{ExpiresMs: time.Now().Add(causal.PromiseLifetime).UnixMilli()},
			})
		}
		err := set(client.RetryAttempt)
		if !errors.Is(err, client.ErrTooOld) || !errors.Is(err, client.ErrOutcomeUnknown) {
			t.Fatalf("got %v, want ErrTooOld with an unknown outcome", err)
		}
		if !strings.Contains(err.Error(), "read the item") {
			t.Errorf("the error does not say what to do: %v", err)
		}
		if got := c.metricSum("refused_retries_total"); got != 1 {
			t.Errorf("%v refusals were counted, want 1", got)
		}
		must(t, errors.Join(set(client.FirstAttempt), set(0)))
		if size := c.replicaState(0, "default", key("k", "")).Size(); size > 11<<10 {
			t.Errorf("the item has %d bytes", size)
		}
		c.EventuallyWithin(10*time.Minute, "the marks are released", func() bool {
			time.Sleep(5 * time.Second)
			return c.numMarks("default", "k") == 0
		})
		must(t, set(client.RetryAttempt))
	})
}

// After a rolling restart beside a dead node, no owner remembers that the delete took effect before the newer value was
// written. Applying the retry would delete that value, so it must be refused, however often it is sent.
func TestRetryBesideDeadAndRestartedOwnersIsRefused(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3})
		db, k := c.Client(), client.NewKey("k", "")
		_, _, err := db.CreateBucket(t.Context(), client.Bucket{Name: "b", Conflict: client.ConflictLWW, Strict: true})
		must(t, err)
		c.Crash(2)
		time.Sleep(10 * time.Second)
		opts := attemptOptions(t, db, client.RetryAttempt)
		_, err = db.Delete(t.Context(), "b", k, opts...)
		must(t, err)
		for range 100 { // evicts the delete's request ID from the item
			time.Sleep(time.Millisecond)
			_, err = db.Put(t.Context(), "b", k, []byte("newer"))
			must(t, err)
		}
		for i := range 2 {
			c.Stop(i)
			c.Start(i)
			time.Sleep(10 * time.Second)
		}
		for range 3 {
			_, err = db.Delete(t.Context(), "b", k, opts...)
			if !errors.Is(err, client.ErrOutcomeUnknown) || !strings.Contains(err.Error(), coordinator.ErrRetryUnverifiable.Error()) {
				t.Fatalf("got %v, want a refusal with an unknown outcome", err)
			}
		}
		if got, err := db.Get(t.Context(), "b", k); err != nil || !got.Found() {
			t.Fatalf("got %v, %v; want the newer value", got, err)
		}
		_, err = db.Delete(t.Context(), "b", k) // with a new request ID, as the error advises
		must(t, err)
	})
}

// A retry whose coordinator fails after the lookup leaves a record without versions.
func TestRecordWithOnlyAMark(t *testing.T) {
	archive := newArchiveConfigurer(t)
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(i int, cfg *config.Config) {
			archive(i, cfg)
			cfg.RepairInterval = 10 * time.Second
		}})
		c.createBucket(&pb.Bucket{Name: "carts"})
		db := c.Client()
		id, err := db.NewRequestID()
		must(t, err)
		item := causal.ItemKey{Bucket: c.lookUpBucket(0, "carts").GetId(), Partition: []byte("marked")}
		_, err = c.Node(0).Store().Lookup(t.Context(), storage.LookupRequest{Key: replica.StorageKey(item), ID: id, MayMark: true})
		must(t, err)
		_, err = db.Put(t.Context(), "carts", client.NewKey("k", ""), []byte("v"), attemptOptions(t, db, client.RetryAttempt)...)
		must(t, err)
		want := map[string][]string{"k": {"v"}}
		c.wantContents(0, "carts", want)
		c.Eventually("repair spreads the mark", func() bool { return c.replicaState(2, "carts", key("marked", "")).IsMarked(id) })
		c.checkValues(0, "carts", key("marked", ""))
		c.setArchiving(true)
		time.Sleep(20 * time.Second)
		c.restoreAndWait(0, &pb.RestoreBucketRequest{Bucket: "carts", To: "copy", AtMs: c.waitArchived(0).UnixMilli()})
		c.wantContents(0, "copy", want)
		c.EventuallyWithin(10*time.Minute, "the marks are released", func() bool {
			time.Sleep(5 * time.Second)
			return c.numMarks("carts", "marked")+c.numMarks("carts", "k") == 0
		})
	})
}

// With every owner down, a retry is as available as a first attempt.
func TestRetryOnFallbacksAlone(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 5})
		owners, fallbacks := c.Owners("default", []byte("k"))
		db := c.ClientAt(fallbacks[0])
		for _, owner := range owners {
			c.Crash(owner)
		}
		time.Sleep(20 * time.Second)
		_, err := db.Put(t.Context(), "default", client.NewKey("k", ""), nil, attemptOptions(t, db, client.RetryAttempt)...)
		must(t, err)
		if marks := c.replicaState(fallbacks[1], "default", key("k", "")).Marks; len(marks) != 1 {
			t.Errorf("a fallback has the marks %v, want one", marks)
		}
	})
}

func TestRetriedDeleteOnFullDisks(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		const reserve = 64 << 20
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(_ int, cfg *config.Config) { cfg.DiskReserve = reserve }})
		db, k := c.Client(), client.NewKey("k", "")
		_, err := db.Put(t.Context(), "default", k, []byte("v"), client.W(client.All))
		must(t, err)
		for i := range c.Size() {
			c.SetDiskFree(i, reserve*3/4)
			c.Stop(i)
			c.Start(i)
		}
		c.WaitReady()
		time.Sleep(10 * time.Second)
		if _, err = db.Put(t.Context(), "default", k, []byte("more")); err == nil {
			t.Fatal("the disks are not full")
		}
		_, err = db.Delete(t.Context(), "default", k, attemptOptions(t, db, client.RetryAttempt)...)
		must(t, err)
		c.checkValues(0, "default", key("k", ""))
	})
}

// A first attempt reaches a node that has missed its retry and a newer write. It must lose, however soon it arrives.
func TestOvertakenLWWAttempt(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3})
		c.createBucket(&pb.Bucket{Name: "last", Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LWW})
		db := c.Client()
		for _, delay := range []time.Duration{600 * time.Millisecond, time.Millisecond} {
			time.Sleep(30 * time.Second)
			id, err := db.NewRequestID()
			must(t, err)
			k := key(delay.String(), "")
			attempt := func(a pb.Attempt) *pb.PutRequest {
				return &pb.PutRequest{Bucket: "last", Key: k, Value: []byte("old"), RequestId: id[:], Attempt: a}
			}
			c.Isolate(0)
			c.put(1, attempt(pb.Attempt_ATTEMPT_RETRY))
			c.put(1, &pb.PutRequest{Bucket: "last", Key: k, Value: []byte("new")})
			time.Sleep(delay)
			ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
			if _, err := c.KV(0).Put(ctx, attempt(pb.Attempt_ATTEMPT_FIRST)); err == nil {
				t.Error("the isolated node has acknowledged a write")
			}
			cancel()
			c.Heal()
			time.Sleep(30 * time.Second)
			c.checkValues(0, "last", k, "new")
		}
	})
}
