//go:build unix

package clients

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/lease"
)

// kind is a column of the table of pairs.
type kind struct {
	name, bucket string
	// prepare runs before the condition begins, and finish while it lasts. Both are optional.
	prepare, finish func(*cell)
	start           func(*cell, key) *call
	// check examines the results and the stored items after the cluster has recovered.
	check func(*cell)
	// rejection is the reason for which each call must be rejected. If it is empty, each call must succeed.
	rejection string
	isEndless bool // the calls end only with their client
	isFull    bool // the calls need the full counter
}

var kinds = []kind{
	{name: "get", bucket: "default", prepare: storeOld, start: onKey("get"), check: wantReplies("old")},
	{name: "put", bucket: "default", prepare: storeOld, start: writeNew("put", nil), check: wantStored("new", "old")},
	{name: "set", bucket: "default", prepare: storeOld, start: writeNew("set", nil), check: wantStored("new")},
	{name: "lww set", bucket: "lww", prepare: storeOld, start: writeNew("set", nil), check: wantStored("new")},
	{name: "delete", bucket: "default", prepare: storeOld, start: deleteAtOne, check: wantStored()},
	{
		name: "failed condition", bucket: "linear", prepare: storeOld, start: writeNew("set", fields{"if_absent": true}),
		rejection: "PRECONDITION_FAILED", check: wantStored("old"),
	},
	{name: "batch", bucket: "lww", prepare: delayBatches, start: startBatch, check: checkBatches},
	{name: "counter", bucket: "counter", prepare: useNewCounter, start: startIncrement, check: checkCounter},
	{name: "full counter", bucket: "counter", prepare: useFullCounter, start: startIncrement, check: checkCounter, isFull: true},
	{name: "lease", bucket: "leases", start: acquire(fields{}), finish: releaseLeases, check: checkReleased},
	{
		name: "held lease", bucket: "leases", prepare: takeLeases, start: acquire(fields{"wait_ms": 0}),
		rejection: "LEASE_HELD", check: checkHeld,
	},
	{name: "transaction", bucket: "linear", start: startTransaction, check: checkTransactions},
	{name: "wait", bucket: "linear", start: onKey("wait"), finish: endWaits, check: wantReplies("new")},
	{name: "feed", bucket: "lww", start: startFeed, finish: awaitEvents, check: wantStored("new"), isEndless: true},
}

func onKey(op string) func(*cell, key) *call {
	return func(c *cell, k key) *call { return c.start(op, fields{"key": k}) }
}

// deleteAtOne accepts the answer of one owner, because two dead nodes leave no more for some keys.
func deleteAtOne(c *cell, k key) *call {
	return c.start("delete", fields{"key": k, "options": fields{"r": "one"}})
}

func writeNew(op string, options fields) func(*cell, key) *call {
	return func(c *cell, k key) *call { return c.start(op, write(k, "new", options)) }
}

// store writes the items of all calls with the reference client.
func (c *cell) store(value string, options ...client.CallOption) {
	for _, k := range c.keys {
		eventually(c.T, func() error {
			_, err := c.reference.Set(c.Context(), c.bucket, k.goKey(), []byte(value), options...)
			return err
		})
	}
}

func storeOld(c *cell) {
	c.store("old", client.W(c.highestLevel()), client.Strict())
	// Without a majority of its owners, a retried set spares the values that are younger than the clock offset.
	time.Sleep(time.Second)
}

func (c *cell) highestLevel() client.Level {
	if c.bucket == "linear" {
		return client.Quorum
	}
	return client.All
}

// wantStoredAt checks items according to all of their replicas.
func (c *cell) wantStoredAt(keys []key, want ...string) {
	var goKeys []client.Key
	for _, k := range keys {
		goKeys = append(goKeys, k.goKey())
	}
	eventually(c.T, func() error {
		for i, read := range c.reference.BatchGet(c.Context(), c.bucket, goKeys, client.R(c.highestLevel()), client.Strict()) {
			if read.Err != nil {
				return read.Err
			}
			if got := itemOf(read.Result).texts(); !slices.Equal(got, want) {
				c.Fatalf("values of %q: got %q, want %q", keys[i], got, want)
			}
		}
		return nil
	})
}

func wantStored(values ...string) func(*cell) {
	return func(c *cell) { c.wantStoredAt(c.keys, values...) }
}

func wantReplies(value string) func(*cell) {
	return func(c *cell) {
		for _, each := range c.calls {
			if reply := each.wait(); reply.Error == nil {
				var got item
				must(c.T, json.Unmarshal(reply.Result, &got))
				c.equal("values in the reply", got.texts(), []string{value})
			}
		}
	}
}

// batchKeys returns the keys of one batch, which have different owners.
func (c *cell) batchKeys(k key) (keys []key) {
	size := 30
	if c.condition.hasQuota || c.condition.isBurst {
		size = 2
	}
	for i := range size {
		keys = append(keys, newKey(fmt.Sprint(string(k[0]), i), ""))
	}
	return keys
}

// delayBatches lets the request IDs of a batch grow almost a second old on their way, as a slow link does. A node
// must not take such a batch for a first attempt, which it could refuse a moment later.
func delayBatches(c *cell) {
	if c.link != nil && !c.condition.isBurst {
		c.link.inject(linkFaults{requestDelay: 900 * time.Millisecond})
	}
}

func startBatch(c *cell, k key) *call {
	keys := c.batchKeys(k)
	return c.start("set_many", fields{"keys": keys, "values": slices.Repeat([][]byte{[]byte("new")}, len(keys))})
}

func checkBatches(c *cell) {
	var keys []key
	for _, k := range c.keys {
		keys = append(keys, c.batchKeys(k)...)
	}
	c.wantStoredAt(keys, "new")
}

// fullCounter is shared, because filling a counter is costly. Each library counts in its own digit of the value.
var fullCounter = newKey("full", "")

const digitBits = 15

func (c *cell) digitShift() int {
	return digitBits * slices.Index(slices.Sorted(slices.Values(allClients())), c.driver.library)
}

// count returns the library's digit of the counter.
func (c *cell) count() (value int64) {
	eventually(c.T, func() (err error) {
		value, err = c.reference.Counter(c.bucket, c.keys[0].goKey()).Value(c.Context(), client.R(client.All), client.Strict())
		return err
	})
	return value >> c.digitShift() % (1 << digitBits)
}

// shareFirstKey sends all increments to one counter, so that their totals include each other.
func shareFirstKey(c *cell) {
	c.keys = slices.Repeat(c.keys[:1], len(c.keys))
	c.before = c.count()
}

// useNewCounter chooses a counter on the node that fails, because the Go client calls only its owners.
func useNewCounter(c *cell) {
	for c.preferenceList(c.T, c.bucket, c.keys[0])[0] != c.order[0] {
		c.keys[0] = newKey(uniqueName(), "")
	}
	shareFirstKey(c)
}

func useFullCounter(c *cell) {
	c.keys[0] = fullCounter
	shareFirstKey(c)
}

func startIncrement(c *cell, k key) *call {
	return c.start("counter_add", increment(k, 1<<c.digitShift()))
}

func checkCounter(c *cell) { c.equal("counted increments", c.count()-c.before, int64(len(c.calls))) }

func acquire(options fields) func(*cell, key) *call {
	options["ttl_ms"] = time.Hour.Milliseconds()
	return func(c *cell, k key) *call { return c.start("lease", fields{"name": string(k[0]), "options": options}) }
}

func takeLeases(c *cell) {
	for _, k := range c.keys {
		_, err := lease.Take(c.Context(), c.reference, string(k[0]), lease.TTL(time.Hour))
		must(c.T, err)
	}
}

// holders returns the holder of each of the cell's leases, or nil.
func (c *cell) holders() []*lease.Info {
	holders := make([]*lease.Info, len(c.keys))
	for i, k := range c.keys {
		eventually(c.T, func() (err error) {
			holders[i], err = lease.Get(c.Context(), c.reference, string(k[0]))
			return err
		})
	}
	return holders
}

func checkHeld(c *cell) {
	c.held = c.holders()
	c.equal("some lease is free", slices.Contains(c.held, nil), false)
}

func releaseLeases(c *cell) {
	for _, holder := range c.calls {
		holder.await(c.T, "held", "")
	}
	checkHeld(c)
	for _, holder := range c.calls {
		c.do("release", fields{"target": holder.id})
	}
}

// checkReleased requires that every release has taken effect, and that no abandoned acquisition has undone it.
func checkReleased(c *cell) {
	for i, now := range c.holders() {
		if now != nil {
			c.Errorf("%s: after the release of %v, the holder is %v", c.Name(), c.held[i], now)
		}
	}
}

// companion returns the key of a transaction's second item, which has other owners.
func companion(k key) key { return newKey(string(k[0])+"companion", "") }

func startTransaction(c *cell, k key) *call {
	return c.start("transact", fields{"actions": []fields{
		{"op": "add", "bucket": c.bucket, "key": k, "delta": "1"},
		{"op": "set", "bucket": c.bucket, "key": companion(k), "value": []byte("1")},
	}})
}

func checkTransactions(c *cell) {
	keys := slices.Clone(c.keys)
	for _, k := range c.keys {
		keys = append(keys, companion(k))
	}
	c.wantStoredAt(keys, "1")
}

func endWaits(c *cell) {
	c.awaitWaiting(1)
	if c.condition.isBurst {
		c.awaitWaiting(maxCallsInFlight + 1) // waits take no place in the queue
	}
	c.wantValues(c.keys[0])
	c.store("new")
}

func startFeed(c *cell, k key) *call {
	since := time.Now().UTC().Format(time.RFC3339Nano)
	return c.start("watch", fields{"options": fields{"prefix": k[0], "since": since}})
}

func awaitEvents(c *cell) {
	c.store("new")
	for _, feed := range c.calls {
		c.equal("values in the event", feed.await(c.T, "change", "").Item.texts(), []string{"new"})
	}
	// Open feeds take no place in the queue. Two dead nodes may leave the absent item only one owner.
	c.do("get", fields{"key": newKey(uniqueName(), ""), "options": fields{"r": "one"}})
}
