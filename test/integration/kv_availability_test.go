package integration

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// These tests show what it costs that only owners can confirm a read, and what it does not cost.

// itemWrite is a write to an item that has the value 7.
type itemWrite struct {
	name, bucket string
	// needsOwners is set if the write could lose something by missing a version.
	needsOwners bool
	send        func(ctx context.Context, db *client.Client, bucket string, k client.Key, opts ...client.CallOption) error
	want        string // the item's value afterward, or empty for none
}

func itemWrites() []itemWrite {
	type (
		db  = *client.Client
		opt = client.CallOption
	)
	set := func(ctx context.Context, db db, b string, k client.Key, o ...opt) error {
		return callError(db.Set(ctx, b, k, []byte("8"), o...))
	}
	remove := func(ctx context.Context, db db, b string, k client.Key, o ...opt) error {
		return callError(db.Delete(ctx, b, k, o...))
	}
	batchDelete := func(ctx context.Context, db db, b string, k client.Key, o ...opt) error {
		return db.BatchDelete(ctx, b, []client.Key{k, {Partition: k.Partition}}, o...)[0].Err
	}
	batch := func(k client.Key) []client.PutItem {
		return []client.PutItem{{Key: k, Value: []byte("8")}, {Key: client.Key{Partition: k.Partition}}}
	}
	return []itemWrite{
		{"set", "get", false, set, "8"},
		{"lww set", "lww", false, set, "8"},
		{"map put", "member", false, set, "8"},
		{"lww delete", "lww", false, remove, ""},
		{"lww batch delete", "lww", false, batchDelete, ""},
		{"put", "lww", false, func(ctx context.Context, db db, b string, k client.Key, o ...opt) error {
			return callError(db.Put(ctx, b, k, []byte("8"), o...))
		}, "8"},
		{"batch put", "lww", false, func(ctx context.Context, db db, b string, k client.Key, o ...opt) error {
			return db.BatchPut(ctx, b, batch(k), o...)[0].Err
		}, "8"},
		{"batch set", "get", false, func(ctx context.Context, db db, b string, k client.Key, o ...opt) error {
			return db.BatchSet(ctx, b, batch(k), o...)[0].Err
		}, "8"},
		{"increment", "counter", false, func(ctx context.Context, db db, b string, k client.Key, o ...opt) error {
			return callError(db.Counter(b, k).Add(ctx, 1, o...))
		}, "8"},
		{"delete with a context", "get", false, func(ctx context.Context, db db, b string, k client.Key, o ...opt) error {
			got, err := db.Get(ctx, b, k)
			if err != nil {
				return err
			}
			return remove(ctx, db, b, k, append(o, client.WithContext(got.Context))...)
		}, ""},
		{"delete", "get", true, remove, ""},
		{"batch delete", "get", true, batchDelete, ""},
		{"remove", "member", true, func(ctx context.Context, db db, b string, k client.Key, o ...opt) error {
			return callError(db.Collection(b, string(k.Partition)).Remove(ctx, string(k.Sort), o...))
		}, ""},
		{"counter set", "counter", true, set, "8"},
		{"counter delete", "counter", true, remove, ""},
		{"set that keeps the TTL", "get", true, func(ctx context.Context, db db, b string, k client.Key, o ...opt) error {
			return set(ctx, db, b, k, append(o, client.KeepTTL())...)
		}, "8"},
		{"touch", "get", true, func(ctx context.Context, db db, b string, k client.Key, o ...opt) error {
			return callError(db.Touch(ctx, b, k, time.Hour, o...))
		}, "7 with a TTL"},
	}
}

// storeSeven gives an item the value 7 on all its owners.
func storeSeven(t testing.TB, db *client.Client, bucket string, k client.Key) {
	t.Helper()
	must(t, callError(db.Set(t.Context(), bucket, k, []byte("7"), client.W(client.All))))
}

// wantValue checks the value of the item that w has written, in the format of w.want.
func (w itemWrite) wantValue(t testing.TB, db *client.Client, k client.Key, want string, opts ...client.CallOption) {
	t.Helper()
	r, err := db.Get(t.Context(), w.bucket, k, opts...)
	var got []byte
	if err == nil && r.Found() {
		if got, err = r.Value(); !r.Versions[0].Expires.IsZero() {
			got = fmt.Appendf(nil, "%s with a TTL", got)
		}
	}
	if err != nil || string(got) != want {
		t.Errorf("%s of %s: the item is %q (%v), want %q", w.name, k.Partition, got, err, want)
	}
}

// wantAllCallsToSucceed stores items, and causes a fault. It then starts every kind of read and write at once,
// so that all of them begin before the nodes can detect the fault. The calls are not retried.
func (c *cluster) wantAllCallsToSucceed(round string, at int, fault func()) {
	const keysPerCall = 6
	t, db := c.t, c.through(at)
	var calls []func()
	for i := range keysPerCall {
		for _, p := range readPaths() {
			if p.readsAllPartitions && i > 0 {
				continue
			}
			k := client.NewKey(fmt.Sprint(round, " read ", i), "e")
			storeSeven(t, db, p.name, k)
			calls = append(calls,
				func() { p.want(t, round, db, k, true) },
				func() { p.want(t, round, db, client.NewKey(numberedName("absent", i), "e"), false) })
		}
		for _, w := range itemWrites() {
			k := client.NewKey(fmt.Sprint(round, " ", w.name, i), "e")
			storeSeven(t, db, w.bucket, k)
			calls = append(calls, func() {
				if err := w.send(t.Context(), db, w.bucket, k); err != nil {
					t.Errorf("%s, %s: %v", round, w.name, err)
				}
				w.wantValue(t, db, k, w.want)
			})
		}
	}
	time.Sleep(time.Second)
	fault()
	var running sync.WaitGroup
	for _, call := range calls {
		running.Go(call)
	}
	running.Wait()
}

func TestNoCallFailsWithOneNodeOrZoneDown(t *testing.T) {
	inThreeZones := func(i int, cfg *config.Config) { cfg.Zone = fmt.Sprint("zone", i%3) }
	for name, tc := range map[string]struct {
		nodes     int
		configure func(int, *config.Config)
		down      []int
	}{
		"one of three": {3, nil, []int{0}},
		"one of five":  {5, nil, []int{0}},
		"one zone":     {5, inThreeZones, []int{0, 3}},
	} {
		for fault, cause := range map[string]func(*cluster, int){"killed": (*cluster).Crash, "frozen": (*cluster).Isolate} {
			t.Run(name+" "+fault, func(t *testing.T) {
				testcluster.Test(t, func(t *testing.T) {
					c := newReadPathCluster(t, tc.nodes, tc.configure)
					c.wantAllCallsToSucceed("at once", 1, func() {
						for _, i := range tc.down {
							cause(c, i)
						}
					})
					if tc.nodes > 3 { // storing the items needs three nodes
						time.Sleep(10 * time.Second)
						c.wantAllCallsToSucceed("later", 2, func() {})
					}
				})
			})
		}
	}
}

// Each node stops as soon as the one before it is ready, so that one may still await its hints.
func TestNoCallFailsInRollingRestart(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newReadPathCluster(t, 3, nil)
		for i := range c.Size() {
			previous := (i + 2) % 3
			c.wantAllCallsToSucceed(c.Name(i), previous, func() {
				c.Stop(previous)
				c.Start(previous)
				c.WaitReady()
				c.Stop(i)
			})
			c.Start(i)
			c.WaitReady()
		}
	})
}

func TestWritesWithTwoOfFiveNodesDown(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := newReadPathCluster(t, 5, nil), t.Context()
		down, up := c.firstOwners()
		keyFor := func(w itemWrite, at int) client.Key {
			return c.keyWithOwners(w.bucket, w.name+c.Name(at), 2, down...)
		}
		for _, w := range itemWrites() {
			for _, at := range up {
				storeSeven(t, c.through(0), w.bucket, keyFor(w, at))
			}
		}
		c.crashAndDetect(down...)
		for _, w := range itemWrites() {
			for _, at := range up {
				db, k := c.through(at), keyFor(w, at)
				err := w.send(ctx, db, w.bucket, k)
				if w.needsOwners {
					if !lacksOwners(err) {
						t.Errorf("%s: %v, want too few owners", w.name, err)
					}
					w.wantValue(t, db, k, "7", client.R(client.One))
					err = w.send(ctx, db, w.bucket, k, client.R(client.One))
				}
				if err != nil {
					t.Errorf("%s: %v", w.name, err)
				}
			}
		}
		c.Start(down[0])
		c.Start(down[1])
		c.awaitHandoff()
		for _, w := range itemWrites() {
			for _, at := range up {
				w.wantValue(t, c.through(down[0]), keyFor(w, at), w.want, client.R(client.All))
			}
		}
	})
}

// A write that needs no second owner does not need one to recognize its other attempts either.
func TestRetriesWithTwoOfFiveNodesDown(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{})
		c.createBucket(&pb.Bucket{Name: "siblings"})
		c.createBucket(&pb.Bucket{Name: "lww", Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LWW})
		c.createBucket(&pb.Bucket{Name: "counter", Conflict: pb.ConflictPolicy_CONFLICT_POLICY_COUNTER})
		down, up := c.firstOwners()
		c.crashAndDetect(down...)
		one := []string{"1 expires=false"}
		for _, tc := range []struct {
			write, bucket string
			want          []string
		}{
			{"put with context", "siblings", one}, {"set", "siblings", one}, {"batch set", "siblings", one},
			{"blind put", "lww", one}, {"counter add", "counter", []string{"11 expires=false"}},
			{"delete with context", "siblings", nil}, {"delete", "lww", nil}, {"batch delete", "lww", nil},
		} {
			w := overlappingWrites()[slices.IndexFunc(overlappingWrites(), func(w overlappingWrite) bool { return w.name == tc.write })]
			for name, attempts := range map[string][]pb.Attempt{
				"no request ID": {pb.Attempt_ATTEMPT_UNSPECIFIED},
				"retried":       {pb.Attempt_ATTEMPT_FIRST, pb.Attempt_ATTEMPT_RETRY, pb.Attempt_ATTEMPT_UNSPECIFIED},
				"only a retry":  {pb.Attempt_ATTEMPT_RETRY},
			} {
				k := key(string(c.keyWithOwners(tc.bucket, tc.write+", "+name, 2, down...).Partition), "")
				o := &overlapCase{w, writeAttempt{bucket: tc.bucket, key: k, node: up[0], readLevel: levelOne}, c, c.through(up[0])}
				o.write("10")
				o.read = c.get(up[0], &pb.GetRequest{Bucket: tc.bucket, Key: k, Options: &pb.ReadOptions{R: levelOne}})
				time.Sleep(time.Second)
				if name != "no request ID" {
					o.id = requestID()
				}
				for i, attempt := range attempts {
					if name == "only a retry" { // no node has the write, and too few can rule it out
						o.wantSuccess(o.promiseAt(up[i], attempt))
					} else {
						o.wantSuccess(o.sendAt(up[i], attempt))
					}
					time.Sleep(2 * time.Second)
				}
				o.wantContents(tc.want)
			}
		}
	})
}

// With one owner down, a write that a fallback acknowledged would be on only one owner.
func TestFallbackDoesNotOvertakeHealthyOwner(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{})
		owners, _ := c.Owners("default", []byte("k"))
		c.crashAndDetect(owners[2])
		slow := config.Default().SlowReplica
		for _, tc := range []struct {
			delay     time.Duration
			fallbacks uint32
		}{{slow / 2, 0}, {3 * slow, 1}} {
			c.SetLinkDelay(owners[0], owners[1], tc.delay)
			if got := c.put(owners[0], &pb.PutRequest{Key: key("k", tc.delay.String())}); got.GetFallbacks() != tc.fallbacks {
				t.Errorf("with an owner that takes %v, %d fallbacks counted, want %d", tc.delay, got.GetFallbacks(), tc.fallbacks)
			}
		}
	})
}

// An owner that coordinates a call asks one other owner for a read, and writes to both.
func TestMessagesOnHealthyCluster(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := newCluster(t, testcluster.Options{Configure: func(_ int, cfg *config.Config) { cfg.RepairInterval = 0 }}), t.Context()
		owners, _ := c.Owners("default", []byte("k"))
		// A node that has restarted must return to the same cost.
		c.Stop(owners[0])
		c.Start(owners[0])
		c.Settle()
		db, node := client.Through(c.Conn(owners[0])), hooks(c.Node(owners[0]))
		for _, tc := range []struct {
			name string
			want int
			call func(client.Key) error
		}{
			{"get of an absent item", 1, func(k client.Key) error { return callError(db.Get(ctx, "", k)) }},
			{"put", 2, func(k client.Key) error { return callError(db.Put(ctx, "", k, nil)) }},
			{"get", 1, func(k client.Key) error { return callError(db.Get(ctx, "", k)) }},
			{"get at R = 1", 0, func(k client.Key) error { return callError(db.Get(ctx, "", k, client.R(client.One))) }},
			{"query", 1, func(k client.Key) error { return firstPageError(db.Query(ctx, "", k.Partition, client.Range{})) }},
			{"set", 2, func(k client.Key) error { return callError(db.Set(ctx, "", k, nil)) }},
			{"set that names R", 3, func(k client.Key) error { return callError(db.Set(ctx, "", k, nil, client.R(client.Quorum))) }},
			{"delete", 2, func(k client.Key) error { return callError(db.Delete(ctx, "", k)) }},
			{"get of a deleted item", 1, func(k client.Key) error { return callError(db.Get(ctx, "", k)) }},
		} {
			var counts []int
			for i := range 21 {
				before := node.PeerRequestsSent()
				must(t, tc.call(client.NewKey("k", fmt.Sprint(i))))
				time.Sleep(10 * time.Millisecond)
				counts = append(counts, node.PeerRequestsSent()-before)
			}
			slices.Sort(counts)
			if median := counts[len(counts)/2]; median != tc.want { // the median leaves out background requests
				t.Errorf("%s: %v requests, want %d", tc.name, counts, tc.want)
			}
		}
	})
}

// TestShareOfFailedCallsWithTwoNodesDown measures the figures in docs/reference/benchmarks.md. It also checks that
// a call fails exactly if it needs two owners and has only one.
func TestShareOfFailedCallsWithTwoNodesDown(t *testing.T) {
	long.Test(t)
	const numKeys = 1000
	testcluster.Test(t, func(t *testing.T) {
		c, ctx := newCluster(t, testcluster.Options{Configure: func(_ int, cfg *config.Config) {
			cfg.Partitions = config.Default().Partitions
		}}), t.Context()
		c.createBucket(&pb.Bucket{Name: "counter", Conflict: pb.ConflictPolicy_CONFLICT_POLICY_COUNTER})
		for i := range numKeys {
			storeSeven(t, c.through(0), "default", client.NewKey(numberedName("k", i), ""))
			storeSeven(t, c.through(0), "counter", client.NewKey(numberedName("k", i), ""))
		}
		percentages := map[string][]float64{} // of failed calls, for each pair of nodes
		for a := range c.Size() {
			for b := range a {
				c.crashAndDetect(a, b)
				up := slices.DeleteFunc(indexesBelow(c.Size()), func(i int) bool { return i == a || i == b })
				failures := map[string]int{}
				for i := range numKeys {
					db, k := c.through(up[i%len(up)]), client.NewKey(numberedName("k", i), "")
					other := client.NewKey(numberedName("k", i), fmt.Sprint(a, b))
					record := func(name, bucket string, needsOwners bool, err error) {
						owners, _ := c.Owners(bucket, k.Partition)
						mustFail := needsOwners && slices.Contains(owners, a) && slices.Contains(owners, b)
						if mustFail && !lacksOwners(err) || !mustFail && err != nil {
							t.Fatalf("%s with the owners %v, and %d and %d down: %v", name, owners, a, b, err)
						}
						failures[name] += map[bool]int{true: 1}[err != nil]
					}
					record("get of an existing item", "default", false, callError(db.Get(ctx, "", k)))
					record("get of an absent item", "default", true, callError(db.Get(ctx, "", other)))
					record("set", "default", false, callError(db.Set(ctx, "", other, nil)))
					record("delete", "default", true, callError(db.Delete(ctx, "", other)))
					record("query", "default", true, firstPageError(db.Query(ctx, "", k.Partition, client.Range{})))
					record("counter read", "counter", true, callError(db.Counter("counter", k).Value(ctx)))
				}
				if err := firstPageError(c.through(up[0]).Scan(ctx, "", client.ScanOptions{})); lacksOwners(err) {
					failures["scan"] = numKeys
				} else {
					t.Errorf("a scan with %d and %d down: %v", a, b, err)
				}
				must(t, firstPageError(c.through(up[0]).Scan(ctx, "", client.ScanOptions{}, client.R(client.One))))
				for name, n := range failures {
					percentages[name] = append(percentages[name], 100*float64(n)/numKeys)
				}
				c.Start(a)
				c.Start(b)
				c.Settle()
			}
		}
		for _, name := range slices.Sorted(maps.Keys(percentages)) {
			all, sum := percentages[name], 0.0
			for _, p := range all {
				sum += p
			}
			t.Logf("%s: %.1f%% fail, from %.1f%% to %.1f%%", name, sum/float64(len(all)), slices.Min(all), slices.Max(all))
		}
	})
}
