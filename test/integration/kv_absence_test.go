package integration

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// A fallback may supply a value, but only owners can say that nothing is missing.

// readPath is one way to find an item. Each has a bucket of the same name, so that the read repair of one path
// does not help another.
type readPath struct {
	name   string
	policy client.Conflict
	// find reports whether the read has returned the value that write stores.
	find func(ctx context.Context, db *client.Client, k client.Key, opts ...client.CallOption) (bool, error)
	// readsAllPartitions is set if the read also depends on the owners of other keys.
	readsAllPartitions bool
}

func hasTestValue(r *client.Result, err error) (bool, error) {
	if err != nil || !r.Found() {
		return false, err
	}
	value, err := r.Value()
	return string(value) == "7", err
}

func listsKey(pages iter.Seq2[client.Page, error], k client.Key) (found bool, _ error) {
	for item, err := range client.Items(pages) {
		if err != nil {
			return false, err
		}
		found = found || string(item.Key.Partition) == string(k.Partition)
	}
	return found, nil
}

func readPaths() []readPath {
	type (
		db   = *client.Client
		opt  = client.CallOption
		path = readPath
	)
	return []path{
		{name: "get", find: func(ctx context.Context, db db, k client.Key, o ...opt) (bool, error) {
			return hasTestValue(db.Get(ctx, "get", k, o...))
		}},
		{name: "lww", policy: client.ConflictLWW, find: func(ctx context.Context, db db, k client.Key, o ...opt) (bool, error) {
			return hasTestValue(db.Get(ctx, "lww", k, o...))
		}},
		{name: "batch", find: func(ctx context.Context, db db, k client.Key, o ...opt) (bool, error) {
			got := db.BatchGet(ctx, "batch", []client.Key{k, {Partition: k.Partition, Sort: []byte("other")}}, o...)[0]
			return hasTestValue(got.Result, got.Err)
		}},
		{name: "session", find: func(ctx context.Context, db db, k client.Key, o ...opt) (bool, error) {
			return hasTestValue(db.Get(ctx, "session", k, append(o, client.InSession(db.NewSession()))...))
		}},
		{name: "query", find: func(ctx context.Context, db db, k client.Key, o ...opt) (bool, error) {
			return listsKey(db.Query(ctx, "query", k.Partition, client.Range{}, o...), k)
		}},
		{name: "count", find: func(ctx context.Context, db db, k client.Key, o ...opt) (bool, error) {
			n, err := db.Count(ctx, "count", k.Partition, client.Range{}, o...)
			return n == 1, err
		}},
		{name: "member", policy: client.ConflictMerge, find: func(ctx context.Context, db db, k client.Key, o ...opt) (bool, error) {
			return db.Collection("member", string(k.Partition)).Has(ctx, string(k.Sort), o...)
		}},
		{name: "elements", policy: client.ConflictMerge, find: func(ctx context.Context, db db, k client.Key, o ...opt) (bool, error) {
			for element, err := range db.Collection("elements", string(k.Partition)).Elements(ctx, o...) {
				return element == string(k.Sort), err
			}
			return false, nil
		}},
		{name: "counter", policy: client.ConflictCounter, find: func(ctx context.Context, db db, k client.Key, o ...opt) (bool, error) {
			total, err := db.Counter("counter", k).Value(ctx, o...)
			return total == 7, err
		}},
		{name: "scan", readsAllPartitions: true, find: func(ctx context.Context, db db, k client.Key, o ...opt) (bool, error) {
			return listsKey(db.Scan(ctx, "scan", client.ScanOptions{}, o...), k)
		}},
		{name: "index", readsAllPartitions: true, find: func(ctx context.Context, db db, k client.Key, o ...opt) (bool, error) {
			return listsKey(db.Indexes("index").Query(ctx, "n", client.IndexRange{}, o...), k)
		}},
		{name: "feed", readsAllPartitions: true, find: findInFirstScanOfFeed},
	}
}

func findInFirstScanOfFeed(ctx context.Context, db *client.Client, k client.Key, o ...client.CallOption) (found bool, _ error) {
	for changes, err := range db.Watch(ctx, "feed", client.WatchOptions{Beginning: true}, o...) {
		if err != nil || !changes.Until.IsZero() {
			return found, err
		}
		for _, e := range changes.Events {
			found = found || string(e.Key.Partition) == string(k.Partition)
		}
	}
	return found, nil
}

func (p readPath) write(ctx context.Context, db *client.Client, k client.Key, opts ...client.CallOption) error {
	if p.policy == client.ConflictCounter {
		return callError(db.Counter(p.name, k).Add(ctx, 7, opts...))
	}
	return callError(db.Set(ctx, p.name, k, []byte("7"), opts...))
}

// want checks that the read succeeds with the given result.
func (p readPath) want(t testing.TB, what string, db *client.Client, k client.Key, want bool, opts ...client.CallOption) {
	t.Helper()
	if found, err := p.find(t.Context(), db, k, opts...); err != nil || found != want {
		t.Errorf("%s, %s: found %t (%v), want %t", what, p.name, found, err, want)
	}
}

// newReadPathCluster starts a cluster with the buckets of all read paths. Anti-entropy is off, so that only hints
// and reads spread a write.
func newReadPathCluster(t *testing.T, nodes int, configure func(int, *config.Config)) *cluster {
	withArchive := newArchiveConfigurer(t)
	c := newCluster(t, testcluster.Options{Nodes: nodes, Configure: func(i int, cfg *config.Config) {
		withArchive(i, cfg)
		if i > 0 { // the node that enables backups insists on anti-entropy
			cfg.RepairInterval = 0
		}
		if configure != nil {
			configure(i, cfg)
		}
	}})
	db := c.through(0)
	for _, p := range readPaths() {
		_, _, err := db.CreateBucket(t.Context(), client.Bucket{Name: p.name, Conflict: p.policy})
		must(t, err)
	}
	must(t, callError(db.Indexes("index").Create(t.Context(), "n", []client.IndexField{{Type: client.IndexNumber}})))
	must(t, db.Indexes("index").Wait(t.Context(), "n", nil))
	c.setArchiving(true)
	c.Stop(0)
	c.Configure(0, func(cfg *config.Config) { cfg.RepairInterval = 0 })
	c.Start(0)
	c.WaitReady()
	time.Sleep(5 * time.Second) // all nodes learn of the buckets, and the backup log begins
	return c
}

// awaitHandoff waits until all hints are delivered. Settle would also wait for a full backup, which needs anti-entropy.
func (c *cluster) awaitHandoff() {
	c.t.Helper()
	c.WaitReady()
	time.Sleep(5 * time.Second) // the nodes reconnect
	c.Eventually("all hints are delivered", func() bool { return c.pendingHints(0) == 0 })
}

// through returns a client that sends each call to one node, once.
func (c *cluster) through(node int) *client.Client { return client.Through(c.Conn(node)) }

// keyWithOwners returns a key for which exactly count of the given nodes are owners.
func (c *cluster) keyWithOwners(bucket, prefix string, count int, among ...int) client.Key {
	c.t.Helper()
	for i := range 1000 {
		k := client.NewKey(numberedName(prefix, i), "e")
		owners, _ := c.Owners(bucket, k.Partition)
		if len(slices.DeleteFunc(owners, func(o int) bool { return !slices.Contains(among, o) })) == count {
			return k
		}
	}
	c.t.Fatalf("no key of bucket %s has %d owners among the nodes %v", bucket, count, among)
	return client.Key{}
}

// firstOwners returns two nodes that come first in the preference list of a key.
func (c *cluster) firstOwners() (pair, others []int) {
	owners, fallbacks := c.Owners("default", []byte("k"))
	return owners[:2:2], append([]int{owners[2]}, fallbacks...)
}

// crashAndDetect crashes nodes, and waits until the others have noticed.
func (c *cluster) crashAndDetect(nodes ...int) {
	for _, i := range nodes {
		c.Crash(i)
	}
	time.Sleep(10 * time.Second)
}

// split cuts all links between two groups of nodes, and waits until they have noticed.
func (c *cluster) split(one, other []int) {
	for _, a := range one {
		for _, b := range other {
			c.CutLinkBothWays(a, b)
		}
	}
	time.Sleep(20 * time.Second)
}

// lacksOwners reports whether a call has failed without effect because too few owners confirmed its read.
func lacksOwners(err error) bool {
	return errors.Is(err, client.ErrQuorum) && !errors.Is(err, client.ErrOutcomeUnknown) &&
		strings.Contains(err.Error(), "-r one accepts the answer of one owner")
}

// wantGet checks the values and the stale mark of a get, alone, in a batch and in a session.
func (c *cluster) wantGet(at int, bucket string, k client.Key, r *pb.Consistency, stale bool, values ...string) {
	c.t.Helper()
	ctx := c.t.Context()
	get := &pb.GetRequest{Bucket: bucket, Key: key(string(k.Partition), string(k.Sort)), Options: &pb.ReadOptions{R: r}}
	check := func(how string, got *pb.GetResponse, err error) {
		c.t.Helper()
		if got == nil || got.GetStale() != stale || !slices.Equal(valuesOf(got.GetVersions()), values) {
			c.t.Errorf("%s at %s: %v (%v), want %q with stale = %t", how, c.Name(at), got, err, values, stale)
		}
	}
	single, err := c.KV(at).Get(ctx, get)
	check("get", single, err)
	batch, err := c.KV(at).BatchGet(ctx, &pb.BatchGetRequest{Bucket: bucket, Keys: []*pb.ItemKey{get.Key, get.Key}, Options: get.Options})
	must(c.t, err)
	check("batch", batch.GetResults()[0].GetOk(), fmt.Errorf("%v", batch.GetResults()[0].GetError()))
	session, err := pb.NewGuaranteesClient(c.Conn(at)).Call(ctx, &pb.GuaranteedRequest{Request: &pb.GuaranteedRequest_Get{Get: get}})
	check("session", session.GetGet(), err)
}

// Two owners acknowledge a write on one side of a network partition. The third has only an empty fallback beside it.
func TestOneOwnerDoesNotDenyAWrite(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := newReadPathCluster(t, 5, nil), t.Context()
		small, large := c.firstOwners()
		old := c.keyWithOwners("get", "old", 1, small...)
		must(t, callError(c.through(0).Set(ctx, "get", old, []byte("old"), client.W(client.All))))
		c.split(small, large)
		for _, p := range readPaths() {
			k := c.keyWithOwners(p.name, "k", 1, small...)
			must(t, p.write(ctx, c.through(large[0]), k, client.Strict()))
			for _, db := range []*client.Client{c.through(small[0]), c.through(small[1]), c.ClientAt(small[0])} {
				// Some partitions have no owner at all on this side, and a feed refuses to start here.
				if found, err := p.find(ctx, db, k); err == nil || !p.readsAllPartitions && !lacksOwners(err) {
					t.Errorf("the small side, %s: found %t (%v), want too few owners", p.name, found, err)
				}
			}
			if !p.readsAllPartitions {
				p.want(t, "the small side at R = 1", c.through(small[0]), k, false, client.R(client.One))
				p.want(t, "the large side", c.through(large[1]), k, true)
			}
		}
		c.wantGet(small[0], "get", old, nil, true, "old")
		c.wantGet(small[0], "get", old, levelOne, false, "old")
		c.wantGet(large[0], "get", old, nil, false, "old")

		c.Heal()
		c.awaitHandoff()
		for _, p := range readPaths() {
			p.want(t, "after the partition", c.through(small[0]), c.keyWithOwners(p.name, "k", 1, small...), true)
		}
	})
}

// With two nodes down, every partition still has one owner and enough fallbacks for a quorum.
func TestOneOwnerConfirmsOnlyReadsAtLevelOne(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := newReadPathCluster(t, 5, nil), t.Context()
		down, up := c.firstOwners()
		deleted, expired := c.keyWithOwners("get", "deleted", 2, down...), c.keyWithOwners("get", "expired", 2, down...)
		must(t, callError(c.through(0).Delete(ctx, "get", deleted, client.W(client.All))))
		must(t, callError(c.through(0).Set(ctx, "get", expired, []byte("7"), client.W(client.All), client.TTL(time.Second))))
		c.crashAndDetect(down...)
		db := c.through(up[0])
		for _, k := range []client.Key{deleted, expired} {
			if got, err := db.Get(ctx, "get", k); !lacksOwners(err) {
				t.Errorf("%s: %v (%v), want too few owners", k.Partition, got, err)
			}
		}
		for _, p := range readPaths() {
			k := c.keyWithOwners(p.name, "k", 2, down...)
			// An index query never counts fallbacks.
			if found, err := p.find(ctx, db, k); !lacksOwners(err) && (p.name != "index" || !errors.Is(err, client.ErrUnavailable)) {
				t.Errorf("%s: found %t (%v), want too few owners", p.name, found, err)
			}
			p.want(t, "before the write", db, k, false, client.R(client.One))
			must(t, p.write(ctx, db, k))
			p.want(t, "after the write", db, k, true, client.R(client.One))
		}
	})
}

// A delete that succeeds must remove every value that a majority of the owners had acknowledged.
func TestAcknowledgedDeleteDeletes(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := newReadPathCluster(t, 5, nil), t.Context()
		large, small := c.Owners("default", []byte("old"))
		old := client.NewKey("old", "")
		must(t, callError(c.through(0).Set(ctx, "default", old, []byte("7"), client.W(client.All))))
		c.split(small, large)
		keys := map[string]client.Key{}
		for _, bucket := range []string{"get", "member", "lww"} {
			keys[bucket] = c.keyWithOwners(bucket, "k", 1, small...)
			must(t, callError(c.through(large[0]).Set(ctx, bucket, keys[bucket], []byte("7"), client.Strict())))
		}
		time.Sleep(time.Second)

		db := c.through(small[0])
		team := db.Collection("member", string(keys["member"].Partition))
		for name, err := range map[string]error{
			"delete":       callError(db.Delete(ctx, "get", keys["get"])),
			"batch delete": db.BatchDelete(ctx, "get", []client.Key{keys["get"]})[0].Err,
			"remove":       callError(team.Remove(ctx, "e")),
			"no owner":     callError(db.Delete(ctx, "default", old)),
		} {
			if !lacksOwners(err) {
				t.Errorf("%s: %v, want too few owners", name, err)
			}
		}
		// A range delete never counts fallbacks.
		_, rangeErr := db.DeleteRange(ctx, "get", keys["get"].Partition, client.RangeDelete{})
		if !errors.Is(rangeErr, client.ErrUnavailable) || !strings.Contains(rangeErr.Error(), "-r one accepts") {
			t.Errorf("range delete: %v, want too few live replicas, with the advice", rangeErr)
		}
		must(t, callError(db.Delete(ctx, "lww", keys["lww"])))
		must(t, callError(db.Set(ctx, "default", old, []byte("8"))))
		c.wantGet(small[0], "default", old, nil, true, "8")

		c.Heal()
		c.awaitHandoff()
		c.wantGet(small[0], "get", keys["get"], levelAll, false, "7")
		c.wantGet(small[0], "member", keys["member"], levelAll, false, "7")
		c.wantGet(small[0], "default", old, levelAll, false, "7", "8")
		if got, err := db.Get(ctx, "lww", keys["lww"], client.R(client.All)); err != nil || got.Found() {
			t.Errorf("the item under last-write-wins: %v (%v), want none", got, err)
		}
	})
}

func withSlowHints(_ int, cfg *config.Config) { cfg.HintRate = 16 << 10 }

// delayHints queues so many hints for the nodes that are down that later ones wait for minutes; see withSlowHints.
func (c *cluster) delayHints(at int) {
	for i := range 150 {
		c.put(at, &pb.PutRequest{Key: key(numberedName("backlog", i), ""), Value: make([]byte, 100<<10)})
	}
}

// awaitsHints reports whether a node declines to supply the value for a client-coordinated read.
func (c *cluster) awaitsHints(at int) bool {
	k := c.keyWithOwners("default", "probe", 1, at)
	_, ok := c.localRead(at, c.localReadRequest(at, "default", key(string(k.Partition), "")))
	return !ok
}

// Two owners restart, and agree with each other that an item does not exist. Their hints have not arrived yet.
func TestRestartedOwnersDoNotDenyAWrite(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := newReadPathCluster(t, 5, withSlowHints), t.Context()
		restarted, up := c.firstOwners()
		c.crashAndDetect(restarted...)
		c.delayHints(up[0])
		for _, p := range readPaths() {
			for _, prefix := range []string{"first", "second", "one"} {
				must(t, p.write(ctx, c.through(up[0]), c.keyWithOwners(p.name, prefix, 2, restarted...)))
			}
		}
		// A client asks the first two owners of a key.
		direct, lone := client.NewKey("k", "direct"), client.NewKey("k", "lone")
		must(t, callError(c.through(up[0]).Set(ctx, "default", direct, []byte("7"))))
		must(t, callError(c.through(up[0]).Set(ctx, "default", lone, []byte("7"))))
		time.Sleep(2 * time.Second)
		c.Start(restarted[0])
		c.Start(restarted[1])
		c.WaitReady()

		for _, p := range readPaths() {
			p.want(t, "at R = 1", c.through(restarted[0]), c.keyWithOwners(p.name, "one", 2, restarted...), true, client.R(client.One))
			p.want(t, "at one owner", c.through(restarted[0]), c.keyWithOwners(p.name, "first", 2, restarted...), true)
			p.want(t, "at the other", c.through(restarted[1]), c.keyWithOwners(p.name, "second", 2, restarted...), true)
		}
		db := c.Client()
		for i := range 100 { // opens the streams for client-coordinated reads
			must(t, callError(db.Get(ctx, "default", client.NewKey(numberedName("absent", i), ""))))
		}
		time.Sleep(2 * time.Second)
		if found, err := hasTestValue(db.Get(ctx, "default", direct)); !found {
			t.Errorf("a client-coordinated read missed the item (%v)", err)
		}
		for _, n := range db.Stats().Nodes {
			if n.Avoided == "failed" || !n.Session {
				t.Errorf("a declined read has left the client with %+v", n)
			}
		}
		if !c.awaitsHints(restarted[0]) || !c.awaitsHints(restarted[1]) || c.awaitsHints(up[0]) {
			t.Fatal("not exactly the restarted nodes await hints")
		}

		// With the other owners gone, the restarted one answers alone, and says that it may be behind.
		c.Crash(restarted[1])
		c.Crash(up[0])
		c.wantGet(restarted[0], "default", lone, levelOne, true)
	})
}

// The owners that have restarted stop awaiting hints by themselves, and serve reads in the meantime.
func TestRestartedOwnersCatchUp(t *testing.T) {
	for name, tc := range map[string]struct {
		dead, restarted []int
		within          time.Duration
	}{
		"one node":           {nil, []int{0}, 3 * time.Second},
		"beside a dead node": {[]int{2}, []int{0}, 15 * time.Second},
		"all nodes":          {nil, []int{0, 1, 2}, 3 * time.Second},
		"all that are left":  {[]int{2}, []int{0, 1}, 15 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				c, ctx := newReadPathCluster(t, 3, nil), t.Context()
				k, absent := client.NewKey("k", "e"), client.NewKey("absent", "e")
				for _, p := range readPaths() {
					must(t, p.write(ctx, c.through(0), k, client.W(client.All)))
				}
				c.crashAndDetect(append(tc.dead, tc.restarted...)...)
				for _, i := range tc.restarted {
					c.Start(i)
				}
				c.WaitReady()
				ready := time.Now()
				c.wantGet(0, "get", k, nil, false, "7")
				c.wantGet(0, "get", absent, nil, false)
				for _, p := range readPaths() {
					p.want(t, "an item", c.through(0), k, true)
					p.want(t, "no item", c.through(0), absent, false)
				}
				db := c.Client()
				get := func() bool {
					found, err := hasTestValue(db.Get(ctx, "get", k))
					must(t, err)
					return found
				}
				for ; time.Since(ready) < tc.within; time.Sleep(100 * time.Millisecond) {
					if !get() {
						t.Error("a get has missed the item")
					}
				}
				for _, i := range tc.restarted {
					if c.awaitsHints(i) {
						t.Errorf("%s still awaits hints after %v", c.Name(i), tc.within)
					}
				}
				before := db.Stats().Compared
				c.EventuallyWithin(2*time.Second, "the client coordinates reads again", func() bool {
					return get() && db.Stats().Compared > before
				})
			})
		})
	}
}

// After a network partition, nothing tells two owners that they lack a write. The scan of a feed can then miss it,
// so the feed must start before that write.
func TestFeedFromBeginningCoversUndeliveredWrites(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := newReadPathCluster(t, 5, withSlowHints), t.Context()
		small, large := c.firstOwners()
		c.split(small, large)
		c.delayHints(large[0])
		k := c.keyWithOwners("feed", "k", 2, small...)
		must(t, callError(c.through(large[0]).Set(ctx, "feed", k, []byte("7"))))
		time.Sleep(2 * time.Minute)
		c.Heal()
		c.WaitReady()
		time.Sleep(5 * time.Second)

		// Keep the scan from the owner that has the write.
		for _, i := range large {
			c.SetLinkDelay(i, small[0], 50*time.Millisecond)
		}
		for range 20 {
			must(t, firstPageError(c.through(small[0]).Query(ctx, "get", []byte("k"), client.Range{})))
		}
		w := c.startWatch(c.through(small[0]), "feed", client.WatchOptions{Beginning: true})
		w.waitCheckpointAfter(time.Now())
		if got := w.values()[string(k.Partition)]; got != "7" {
			t.Errorf("the feed has delivered %q, want 7", got)
		}
	})
}

// The hints for a single dead node must not make each new feed replay its whole outage.
func TestFeedFromBeginningIgnoresHintsForOneOwner(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newReadPathCluster(t, 3, nil)
		c.crashAndDetect(2)
		must(t, callError(c.through(0).Set(t.Context(), "feed", client.NewKey("k", ""), []byte("7"))))
		time.Sleep(2 * time.Minute)
		w := c.startWatch(c.through(0), "feed", client.WatchOptions{Beginning: true})
		must(t, w.lastErr())
		if age := time.Since(w.checkpoints()[0]); age > 95*time.Second {
			t.Errorf("the feed starts %v in the past", age)
		}
	})
}
