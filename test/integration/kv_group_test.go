package integration

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/replica"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// writeCounts holds the numbers of "groups", of "grouped" writes, of client "requests" to buckets, and of
// ungrouped writes by reason.
type writeCounts map[string]int

var writeCountMetric = regexp.MustCompile(`(?m)^starling_(?:write_(groups)_total|(grouped)_writes_total|` +
	`bucket_(requests)_total\{.*\}|ungrouped_writes_total\{reason="(\w+)"\}) (\d+)$`)

// countWrites returns how much the metrics of the given nodes rise while f runs.
func (c *cluster) countWrites(f func(), nodes ...int) writeCounts {
	c.t.Helper()
	counts := writeCounts{}
	add := func(sign int) {
		for _, i := range nodes {
			for _, m := range writeCountMetric.FindAllStringSubmatch(c.fetchMetrics(i), -1) {
				n, err := strconv.Atoi(m[5])
				must(c.t, err)
				counts[cmp.Or(m[1:5]...)] += sign * n
			}
		}
	}
	add(-1)
	f()
	add(1)
	maps.DeleteFunc(counts, func(_ string, n int) bool { return n == 0 })
	return counts
}

// repeatUntilGrouped repeats a scenario until its writes have formed the groups that it needs, which
// depends on goroutine scheduling.
func (c *cluster) repeatUntilGrouped(what string, scenario func() (counts writeCounts, grouped bool)) {
	c.t.Helper()
	const maxAttempts = 50
	for attempt := 1; ; attempt++ {
		counts, grouped := scenario()
		switch {
		case c.t.Failed():
			c.t.Fatalf("%s: the metrics rose by %v", what, counts)
		case grouped:
			return
		case attempt == maxAttempts:
			c.t.Fatalf("%s: the writes were not grouped in %d attempts; last metrics: %v", what, attempt, counts)
		}
	}
}

func sessionPut(req *pb.PutRequest) *pb.SessionRequest {
	return &pb.SessionRequest{Body: &pb.SessionRequest_Put{Put: req}}
}

// sessionPuts returns puts of n items that share a partition key, and thus their owners.
func sessionPuts(partition string, n int, o *pb.WriteOptions) (calls []*pb.SessionRequest) {
	for i := range n {
		k := key(partition, strconv.Itoa(i))
		calls = append(calls, sessionPut(&pb.PutRequest{Bucket: "default", Key: k, Value: k.GetSortKey(), Options: o}))
	}
	return calls
}

// timedReply is a reply and the time that it took.
type timedReply struct {
	*pb.SessionReply
	elapsed time.Duration
}

func (r timedReply) err() error { return status.FromProto(r.GetError()).Err() }

// callTogether numbers the calls and sends them in one frame. It returns the replies in the same order.
func (s *rawSession) callTogether(calls []*pb.SessionRequest) []timedReply {
	s.t.Helper()
	for i, call := range calls {
		call.Id = uint64(i)
	}
	start := time.Now()
	s.send(calls...)
	replies := make([]timedReply, len(calls))
	for range calls {
		r := s.nextReply()
		if replies[r.GetId()].SessionReply != nil {
			s.t.Fatalf("call %d has two replies", r.GetId())
		}
		replies[r.GetId()] = timedReply{r, time.Since(start)}
	}
	return replies
}

// mustCallTogether is callTogether for calls that must succeed.
func (s *rawSession) mustCallTogether(calls []*pb.SessionRequest) []timedReply {
	s.t.Helper()
	replies := s.callTogether(calls)
	for _, r := range replies {
		must(s.t, r.err())
	}
	return replies
}

// replicaState returns the state that a running node stores for an item.
func (c *cluster) replicaState(i int, bucket string, k *pb.ItemKey) causal.State {
	c.t.Helper()
	item := causal.ItemKey{Bucket: hooks(c.Node(i)).BucketID(bucket), Partition: k.GetPartitionKey(), Sort: k.GetSortKey()}
	state, err := c.Node(i).Store().Get(c.t.Context(), replica.StorageKey(item))
	must(c.t, err)
	return state
}

// storesOnly reports whether a node's replica of an item has the given value and no other.
func (c *cluster) storesOnly(i int, bucket string, k *pb.ItemKey, value []byte) bool {
	c.t.Helper()
	versions := c.replicaState(i, bucket, k).Versions
	return len(versions) == 1 && bytes.Equal(versions[0].Value, value)
}

// While the coordinator's disk is stalled, each write of a group ends when and how it would end alone.
func TestGroupedWritesOnStalledDisk(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3})
		s := c.openSession(0)
		const n, step = 6, 300 * time.Millisecond
		for _, test := range []struct {
			name       string
			w          *pb.Consistency
			stalledFor time.Duration // before the writes arrive
			metric     string        // counts all the writes if they were in a group
			succeeds   bool
		}{
			{"the other owners form a quorum", levelQuorum, 0, "grouped", true},
			{"the group waits for its fsync", levelAll, 0, "slow_replica", false},
			// The clock has reached its persisted bound, so the group blocks before it creates versions.
			{"the group waits for timestamps", levelQuorum, time.Second, "local_replica", false},
		} {
			c.repeatUntilGrouped(test.name, func() (writeCounts, bool) {
				// A write that asks for a trace is never grouped.
				calls := slices.Concat(sessionPuts("grouped", n, &pb.WriteOptions{W: test.w}),
					sessionPuts("alone", n, &pb.WriteOptions{W: test.w, Explain: true}))
				timeout := func(i int) time.Duration { return step * time.Duration(1+(i+n/2)%n) }
				for i, call := range calls {
					call.TimeoutUs = uint64(timeout(i).Microseconds())
				}
				c.put(0, &pb.PutRequest{Key: key("raises the clock's bound", ""), Options: &pb.WriteOptions{W: levelAll}})
				resume := c.StallDisk(0)
				time.Sleep(test.stalledFor)
				var replies []timedReply
				counts := c.countWrites(func() { replies = s.callTogether(calls) }, 0)
				resume()
				time.Sleep(time.Second)
				for i, got := range replies[:n] {
					alone := replies[n+i]
					if reasonOf(got.err()) != reasonOf(alone.err()) || (got.elapsed-alone.elapsed).Abs() > 2*time.Millisecond {
						t.Errorf("write %d ended after %v with %v, but alone after %v with %v",
							i, got.elapsed, got.err(), alone.elapsed, alone.err())
					}
					atDeadline := got.elapsed <= timeout(i) && got.elapsed > timeout(i)-step/2
					if (got.err() == nil) != test.succeeds || atDeadline == test.succeeds {
						t.Errorf("write %d, with a timeout of %v, ended after %v with %v", i, timeout(i), got.elapsed, got.err())
					}
				}
				return counts, counts[test.metric] == n && counts["operation"] == n
			})
		}
	})
}

// hotKeys writes the same few items of a last-write-wins bucket many times in one frame.
type hotKeys struct {
	*cluster
	session  *rawSession
	contexts map[string][]byte // a delete that has a context does not read first, so it keeps its place
	numPuts  int
	// live has the value of each item whose newest acknowledged write is neither a delete nor about to expire.
	live map[string]string
}

const hotBucket = "hot"

// hotKeyEndings names the items, by the write that each receives last.
var hotKeyEndings = []string{"put", "delete", "long-ttl", "short-ttl"}

var hotKeyTTLs = map[string]time.Duration{"long-ttl": time.Hour, "short-ttl": 100 * time.Millisecond}

// hotWrite is a write of hotKeys.
type hotWrite struct {
	item, kind, value string
	call              *pb.SessionRequest
	dot               causal.Dot
}

func (h *hotKeys) newWrite(item, kind string, idTime time.Time) *hotWrite {
	id, err := causal.NewRequestID(idTime.UnixMilli(), rand.Reader)
	must(h.t, err)
	w, k, o := &hotWrite{item: item, kind: kind}, key(item, ""), &pb.WriteOptions{W: levelAll}
	if kind == "delete" {
		w.call = &pb.SessionRequest{Body: &pb.SessionRequest_Delete{Delete: &pb.DeleteRequest{
			Bucket: hotBucket, Key: k, Context: h.contexts[item], RequestId: id[:], Attempt: pb.Attempt_ATTEMPT_FIRST, Options: o,
		}}}
		return w
	}
	h.numPuts++
	w.value = fmt.Sprintf(`{"n":"%d"}`, h.numPuts)
	w.call = sessionPut(&pb.PutRequest{
		Bucket: hotBucket, Key: k, Value: []byte(w.value), RequestId: id[:], Attempt: pb.Attempt_ATTEMPT_FIRST, Options: o,
	})
	if d := hotKeyTTLs[kind]; d > 0 {
		w.call.GetPut().Ttl = ttl(d)
	}
	return w
}

// writeAsOneGroup sends each item every kind of write several times, until these form one group. The
// request IDs of all but each item's first write are ahead of the clock by idLead, which raises their
// timestamps. shift selects the kind of each item's last write.
func (h *hotKeys) writeAsOneGroup(shift int, idLead time.Duration) (writes []*hotWrite) {
	h.repeatUntilGrouped("hot keys", func() (writeCounts, bool) {
		sleepUntilNextSecond()
		time.Sleep(950 * time.Millisecond)
		writes = nil
		var calls []*pb.SessionRequest
		for turn := range 3 * len(hotKeyEndings) {
			for i, item := range hotKeyEndings {
				kind := hotKeyEndings[(i+turn+1+shift)%len(hotKeyEndings)]
				w := h.newWrite(item, kind, time.Now().Add(idLead*time.Duration(min(turn, 1))))
				writes, calls = append(writes, w), append(calls, w.call)
			}
		}
		var replies []timedReply
		counts := h.countWrites(func() { replies = h.session.mustCallTogether(calls) }, 0)
		h.checkReplies(writes, replies)
		return counts, counts["groups"] == 1 && counts["grouped"] == len(calls)
	})
	for i, w := range writes {
		if before := i - len(hotKeyEndings); before >= 0 && w.dot.HLC <= writes[before].dot.HLC {
			h.t.Errorf("write %d is older than write %d of the same item", i, before)
		}
		// Otherwise the backup of the earlier second would lack a write that the group did not store.
		if w.dot.HLC.Time().Unix() != writes[0].dot.HLC.Time().Unix() {
			h.t.Fatalf("the group's versions span two seconds: %v and %v", writes[0].dot.HLC.Time(), w.dot.HLC.Time())
		}
	}
	return writes
}

// checkReplies checks that each write has a version of its own, and that all replicas hold the newest.
func (h *hotKeys) checkReplies(writes []*hotWrite, replies []timedReply) {
	newest, seen := map[string]*hotWrite{}, map[causal.Dot]bool{}
	for i, w := range writes {
		put, del := replies[i].GetPut(), replies[i].GetDelete()
		dot := cmp.Or(put.GetDot(), del.GetDot())
		w.dot = causal.Dot{Actor: causal.Actor(dot.GetActor()), HLC: causal.HLC(dot.GetHlc())}
		var expiresAtMs int64
		if d := hotKeyTTLs[w.kind]; d > 0 {
			expiresAtMs = w.dot.HLC.Time().Add(d).UnixMilli()
		}
		if seen[w.dot] || (del != nil) != (w.kind == "delete") || put.GetRepeated() || del.GetRepeated() ||
			put.GetAcknowledged()+del.GetAcknowledged() != 3 || put.GetExpiresAtMs() != expiresAtMs {
			h.t.Errorf("write %d (%s) has the reply %v", i, w.kind, replies[i])
		}
		seen[w.dot] = true
		if newest[w.item] == nil || w.dot.HLC > newest[w.item].dot.HLC {
			newest[w.item] = w
		}
	}
	h.live = map[string]string{}
	for item, w := range newest {
		if w.kind == "put" || w.kind == "long-ttl" {
			h.live[item] = w.value
		}
		for i := range h.Size() {
			if state := h.replicaState(i, hotBucket, key(item, "")); !h.storesOnly(i, hotBucket, key(item, ""), []byte(w.value)) ||
				state.Versions[0].Dot != w.dot || state.Versions[0].Tombstone != (w.kind == "delete") {
				h.t.Errorf("%s stores %v for %s, want only the %s %v", h.Name(i), state, item, w.kind, w.dot)
			}
		}
	}
}

// checkRetries checks that every write is recognized, although most of their versions were never stored.
func (h *hotKeys) checkRetries(writes []*hotWrite) {
	var calls []*pb.SessionRequest
	for _, w := range writes {
		calls = append(calls, w.call)
	}
	for i, r := range h.openSession(1).mustCallTogether(calls) {
		if !r.GetPut().GetRepeated() && !r.GetDelete().GetRepeated() {
			h.t.Errorf("the retry of write %d was applied again: %v", i, r)
		}
	}
}

// checkIndex looks up every value that was ever written, and finds only the live ones.
func (h *hotKeys) checkIndex(indexes client.Indexes, writes []*hotWrite) {
	query := func(r client.IndexRange) map[string]string {
		found := map[string]string{}
		for page, err := range indexes.Query(h.t.Context(), "n", r, client.R(client.All)) {
			must(h.t, err)
			for _, item := range page.Items {
				value, err := item.Value()
				must(h.t, err)
				found[string(item.Key.Partition)] += string(value)
			}
		}
		return found
	}
	checkMapsEqual(h.t, "the index", query(client.IndexRange{}), h.live)
	for _, w := range writes {
		if w.kind != "delete" {
			found := query(client.IndexRange{Equal: []string{strings.Split(w.value, `"`)[3]}})
			if isLive := h.live[w.item] == w.value; len(found) > 1 || (found[w.item] == w.value) != isLive {
				h.t.Errorf("the index finds %v for %s; the live values are %v", found, w.value, h.live)
			}
		}
	}
}

// A group stores and sends only the last state of a last-write-wins item. Nothing that is derived from the
// writes may depend on the others.
func TestGroupedWritesOfOneKey(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: newArchiveConfigurer(t)})
		c.setArchiving(true)
		c.waitArchived(0)
		c.createBucket(&pb.Bucket{Name: hotBucket, Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LWW})
		cl := c.Client()
		indexes := cl.Indexes(hotBucket)
		_, err := indexes.Create(t.Context(), "n", []client.IndexField{{Pointer: "/n"}})
		must(t, err)
		must(t, indexes.Wait(t.Context(), "n", nil))
		feed := c.startWatch(cl, hotBucket, client.WatchOptions{})
		h := &hotKeys{cluster: c, session: c.openSession(0), contexts: map[string][]byte{}}
		for _, item := range hotKeyEndings {
			h.contexts[item] = c.put(0, h.newWrite(item, "put", time.Now()).call.GetPut()).GetContext()
		}

		liveAt := map[time.Time]map[string]string{}
		// The second group's timestamps reach the next second while it creates its versions.
		for shift, idLead := range []time.Duration{0, 100 * time.Millisecond} {
			writes := h.writeAsOneGroup(shift, idLead)
			h.checkRetries(writes)
			end := writes[0].dot.HLC.Time().Truncate(time.Second).Add(time.Second)
			liveAt[end] = h.live
			feed.waitCheckpointAfter(end)
			checkMapsEqual(t, "the change feed", feed.values(), h.live)
			h.checkIndex(indexes, writes)
		}
		c.waitArchived(0)
		for at, live := range liveAt {
			restored := fmt.Sprint("at", at.Unix())
			c.restoreAndWait(0, &pb.RestoreBucketRequest{Bucket: hotBucket, To: restored, AtMs: at.UnixMilli()})
			want := map[string][]string{}
			for item, value := range live {
				want[item] = []string{value}
			}
			c.wantContents(0, restored, want)
		}
	})
}

// entrance writes items concurrently through one API of the first node. An item's value is its partition key.
type entrance struct {
	name string
	put  func(c *cluster, bucket string, keys []*pb.ItemKey)
}

var (
	sessionEntrance = entrance{"Session", (*cluster).putInOneFrame}
	unaryEntrance   = entrance{"unary gRPC", (*cluster).putInUnaryCalls}
)

func (c *cluster) putInOneFrame(bucket string, keys []*pb.ItemKey) {
	var calls []*pb.SessionRequest
	for _, k := range keys {
		calls = append(calls, sessionPut(&pb.PutRequest{Bucket: bucket, Key: k, Value: k.GetPartitionKey()}))
	}
	s := c.openSession(0)
	defer s.cancel()
	s.mustCallTogether(calls)
}

func (c *cluster) putInUnaryCalls(bucket string, keys []*pb.ItemKey) {
	errs := make([]error, len(keys))
	var puts sync.WaitGroup
	for i, k := range keys {
		puts.Go(func() { _, errs[i] = c.tryPut(0, &pb.PutRequest{Bucket: bucket, Key: k, Value: k.GetPartitionKey()}) })
	}
	puts.Wait()
	must(c.t, errors.Join(errs...))
}

// newKeys returns n random keys, which the first node either owns or does not own.
func (c *cluster) newKeys(bucket string, n int, owned bool) (keys []*pb.ItemKey) {
	for len(keys) < n {
		k := key(rand.Text(), "")
		if owners, _ := c.Owners(bucket, k.GetPartitionKey()); slices.Contains(owners, 0) == owned {
			keys = append(keys, k)
		}
	}
	return keys
}

// checkGroupsFromEntrance writes through the first node, which must either group the writes or forward them
// to owners that do. Each write must be counted once, and reach exactly its owners.
func (c *cluster) checkGroupsFromEntrance(e entrance, bucket string, owned bool) {
	const n = 32
	c.repeatUntilGrouped(fmt.Sprintf("%s, bucket %s, owned: %t", e.name, bucket, owned), func() (writeCounts, bool) {
		keys := c.newKeys(bucket, n, owned)
		counts := c.countWrites(func() { e.put(c, bucket, keys) }, c.runningNodes()...)
		// A forwarded write is counted as ungrouped by the first node, and again by its coordinator.
		handled := n
		if !owned {
			handled = 2 * n
		}
		if counts["grouped"]+counts["alone"]+counts["not_owner"] != handled || counts["requests"] != n {
			c.t.Errorf("want %d requests, and %d writes that are grouped, alone or forwarded", n, handled)
		}
		time.Sleep(50 * time.Millisecond) // for the owners beyond the quorum
		for _, k := range keys {
			owners, _ := c.Owners(bucket, k.GetPartitionKey())
			for i := range c.Size() {
				if c.storesOnly(i, bucket, k, k.GetPartitionKey()) != slices.Contains(owners, i) {
					c.t.Errorf("%s stores %v for an item of the owners %v", c.Name(i), c.replicaState(i, bucket, k), owners)
				}
			}
		}
		return counts, counts["grouped"] > counts["groups"]
	})
}

// Package httpapi has the same test for HTTP.
func TestWritesAreGroupedFromGRPC(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 5, MemoryLimit: 1 << 30})
		c.createBucket(&pb.Bucket{Name: "lww", Conflict: pb.ConflictPolicy_CONFLICT_POLICY_LWW})
		for _, e := range []entrance{sessionEntrance, unaryEntrance} {
			for _, bucket := range []string{"default", "lww"} {
				c.checkGroupsFromEntrance(e, bucket, true)
				c.checkGroupsFromEntrance(e, bucket, false)
			}
		}
	})
}

func TestWritesAreGroupedAcrossDatacenters(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 6, Configure: func(i int, cfg *config.Config) {
			cfg.Zone = []string{"eu/1", "eu/2", "eu/3", "us/1", "us/2", "us/3"}[i]
		}})
		const roundTrip = 40 * time.Millisecond
		local, each := consistencyLevel(pb.Level_LEVEL_LOCAL_QUORUM), consistencyLevel(pb.Level_LEVEL_EACH_QUORUM)
		c.createBucket(&pb.Bucket{Name: "far", N: 4, R: local, W: local})
		c.SetDistance([]int{0, 1, 2}, []int{3, 4, 5}, roundTrip)
		c.checkGroupsFromEntrance(sessionEntrance, "far", true)
		c.checkGroupsFromEntrance(sessionEntrance, "far", false)

		s := c.openSession(0)
		for _, w := range []*pb.Consistency{local, each} {
			c.repeatUntilGrouped(w.String(), func() (writeCounts, bool) {
				var calls []*pb.SessionRequest
				for _, k := range c.newKeys("far", 8, true) {
					calls = append(calls, sessionPut(&pb.PutRequest{Bucket: "far", Key: k, Options: &pb.WriteOptions{W: w}}))
				}
				counts := c.countWrites(func() {
					for _, r := range s.mustCallTogether(calls) {
						if waited := r.elapsed >= roundTrip; waited != (w == each) {
							t.Errorf("a write at %v took %v", w, r.elapsed)
						}
					}
				}, 0)
				return counts, counts["grouped"] == len(calls)
			})
		}
	})
}

// An owner that fails after the replies gets the group's writes from a fallback.
func TestGroupedWritesReachFallbackAfterQuorum(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 4})
		c.repeatUntilGrouped("an owner fails", func() (writeCounts, bool) {
			partition := rand.Text()
			owners, fallbacks := c.Owners("default", []byte(partition))
			at, failing, fallback := owners[0], owners[2], fallbacks[0]
			calls := sessionPuts(partition, 8, &pb.WriteOptions{W: levelQuorum})
			storesAll := func(i int) bool {
				return !slices.ContainsFunc(calls, func(call *pb.SessionRequest) bool {
					return !c.storesOnly(i, "default", call.GetPut().GetKey(), call.GetPut().GetValue())
				})
			}
			s := c.openSession(at)
			defer s.cancel()
			s.mustCallTogether(sessionPuts(partition+" opens the connections", 1, &pb.WriteOptions{W: levelAll}))
			c.SetLinkDelay(at, failing, time.Second)
			counts := c.countWrites(func() {
				for _, r := range s.mustCallTogether(calls) {
					if r.elapsed > 50*time.Millisecond || r.GetPut().GetFallbacks() > 0 {
						t.Errorf("a write took %v and has the reply %v", r.elapsed, r)
					}
				}
				c.Stop(failing)
				c.Eventually("the fallback has the writes", func() bool { return storesAll(fallback) })
			}, at)
			c.waitForHint(fallback, failing)
			c.Heal()
			c.startAndWaitReady(failing)
			c.waitHintsDrained()
			if !storesAll(failing) {
				t.Error("the owner lacks writes after hinted handoff")
			}
			return counts, counts["grouped"] == len(calls) && counts["replica_error"] == len(calls)
		})
	})
}

// An owner whose disk delays a group shows in the failure detector and in the slow request log. Pings
// cannot reveal that delay, because they do not wait for the disk.
func TestSlowOwnerOfGroupIsReported(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(_ int, cfg *config.Config) {
			cfg.SlowRequest, cfg.SlowReplica = 50*time.Millisecond, 100*time.Millisecond
		}})
		const n, slowOwner = 4, 2
		s, all := c.openSession(0), &pb.WriteOptions{W: levelAll}
		for _, test := range []struct {
			delay      time.Duration
			leaveGroup int
		}{{80 * time.Millisecond, 0}, {400 * time.Millisecond, n}} {
			c.repeatUntilGrouped(test.delay.String(), func() (writeCounts, bool) {
				c.Eventually("earlier delays are forgotten", func() bool {
					s.mustCallTogether(sessionPuts(rand.Text(), 1, all))
					return hooks(c.Node(0)).PeerLatency(c.ID(slowOwner)) < time.Millisecond
				})
				time.AfterFunc(test.delay, c.StallDisk(slowOwner))
				counts := c.countWrites(func() { s.mustCallTogether(sessionPuts(rand.Text(), n, all)) }, 0)
				if got := hooks(c.Node(0)).PeerLatency(c.ID(slowOwner)); got < test.delay/20 {
					t.Errorf("the owner's smoothed latency is %v after it delayed writes by %v", got, test.delay)
				}
				c.checkSlowWritesLogged(n, slowOwner, test.delay)
				return counts, counts["grouped"] == n && counts["slow_replica"] == test.leaveGroup
			})
		}
	})
}

// checkSlowWritesLogged checks that the first node's last n slow requests waited for one of three owners.
func (c *cluster) checkSlowWritesLogged(n, slowOwner int, delay time.Duration) {
	c.t.Helper()
	log, err := c.Admin(0).ListSlowRequests(c.t.Context(), &pb.ListSlowRequestsRequest{Local: true})
	if err != nil || len(log.GetRequests()) < n {
		c.t.Fatalf("want %d slow requests, got %v, %v", n, log, err)
	}
	for _, r := range log.GetRequests()[:n] {
		if r.GetOp() != "put" || r.GetOutcome() != "ok" || !strings.HasPrefix(r.GetWaitedFor(), c.Name(slowOwner)+" (") {
			c.t.Errorf("the slow request does not name %s: %v", c.Name(slowOwner), r)
		}
		for i := range c.Size() {
			var want time.Duration
			if i == slowOwner {
				want = delay
			}
			m := c.replicaTrace(r.GetExplain(), i, "write")
			if got := time.Duration(m.GetAnsweredUs()) * time.Microsecond; m.GetOutcome() != "ok" || (got-want).Abs() > 5*time.Millisecond {
				c.t.Errorf("%s answered after %v, but its trace is %v", c.Name(i), want, m)
			}
		}
	}
}
