//go:build unix

package clients

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/proctest"
)

// attemptCase is one run of a case of the attempt policy, which docs/develop/other-languages.md describes.
type attemptCase struct {
	*testing.T
	driver  *driver
	cluster *cluster
	nodes   []string // the addresses that the driver's client can use
	name    string   // unique, for keys and leases
}

// TestAttempts runs the cases of the attempt policy with all clients, including that for Go.
func TestAttempts(t *testing.T) {
	long.Test(t)
	processes, apis := proctest.StartWithAPI(t, proctest.Options{Nodes: 3, Args: []string{"--partitions", "16"}})
	processes.WaitReady()
	c := &cluster{Cluster: processes, apis: apis, reference: processes.Client()}
	c.createSumBuckets(t)
	eachDriver(t, root, allClients(), func(t *testing.T, d *driver) {
		for _, test := range []struct {
			name string
			run  func(attemptCase) error
		}{
			{"frozen node", testFrozenNode},
			{"frozen node and lease", testFrozenNodeAndLease},
			{"slow replies from one address", func(a attemptCase) error { return testSlowReplies(a, a.oneLink()) }},
			{"slow replies from each node", func(a attemptCase) error { return testSlowReplies(a, a.linkPerNode()...) }},
			{"thin link", testThinLink},
			{"probe", testProbe},
			{"burst", testBurst},
		} {
			t.Run(test.name, func(t *testing.T) {
				// The cases need timeouts of a few seconds, which a starved machine can miss once. A client that
				// breaks the rule fails every run, because each one starts afresh.
				run := func() error { return test.run(attemptCase{t, d, c, c.addressesFor(d), uniqueName()}) }
				if err := run(); err != nil {
					t.Log("first run:", err)
					must(t, run())
				}
			})
		}
	})
}

// createSumBuckets creates the buckets "counter" and "number".
func (c *cluster) createSumBuckets(t *testing.T) {
	for name, conflict := range map[string]client.Conflict{"counter": client.ConflictCounter, "number": client.ConflictLinearizable} {
		eventually(t, func() error {
			_, _, err := c.reference.CreateBucket(t.Context(), client.Bucket{Name: name, Conflict: conflict})
			return err
		})
	}
}

func (c *cluster) addressesFor(d *driver) (addresses []string) {
	if d.library != goLibrary {
		return c.apis
	}
	for _, node := range c.Servers {
		addresses = append(addresses, node.Client)
	}
	return addresses
}

func (a attemptCase) oneLink() *link { return startLink(a.T, a.nodes...) }

func (a attemptCase) linkPerNode() (links []*link) {
	for _, node := range a.nodes {
		links = append(links, startLink(a.T, node))
	}
	return links
}

func (a attemptCase) key(sort string) key { return newKey(a.name, sort) }

func (a attemptCase) open(links ...*link) user {
	var urls []string
	for _, l := range links {
		urls = append(urls, l.url)
	}
	return a.driver.open(a.T, fields{"discover": false}, urls...)
}

// openWarm returns a client that has several idle connections, and knows the cluster's usual latency.
func (a attemptCase) openWarm(links ...*link) user {
	u := a.open(links...)
	for range 3 {
		u.concurrently(8, "get", func(int) fields { return fields{"key": ann} })
	}
	return u
}

// callEachKind makes one call of each kind that is safe to repeat, all at once.
func callEachKind(u user, partition string, timeout time.Duration) error {
	return callEachKindWithin(u, partition, timeout, timeout)
}

// callEachKindWithin has a separate timeout for the writes that outwait their other attempts.
func callEachKindWithin(u user, partition string, timeout, outwaitingTimeout time.Duration) error {
	options, outwaiting := fields{"timeout_ms": timeout.Milliseconds()}, fields{"timeout_ms": outwaitingTimeout.Milliseconds()}
	key := func(sort string) key { return newKey(partition, sort) }
	increment := fields{"key": key(""), "delta": "1", "options": options}
	return waitForAll(map[string]*call{
		"get":    u.start("get", fields{"key": key("set"), "options": options}),
		"set":    u.start("set", write(key("set"), "old", outwaiting)),
		"put":    u.start("put", write(key("put"), "once", options)),
		"delete": u.start("delete", fields{"key": key("delete"), "options": outwaiting}),
		"set_many": u.start("set_many",
			fields{"keys": []any{key("set_many")}, "values": [][]byte{[]byte("old")}, "options": outwaiting}),
		"counter_add": u.in("counter").start("counter_add", increment),
		"number_add":  u.in("number").start("number_add", increment),
	})
}

func waitForAll(calls map[string]*call) (err error) {
	for name, c := range calls {
		if failed := c.wait().Error; failed != nil {
			err = errors.Join(err, fmt.Errorf("%s: %+v", name, *failed))
		}
	}
	return err
}

// wantEachKindOnce overwrites the items of callEachKind, releases the attempts that the links still hold, and
// checks that they change nothing.
func (a attemptCase) wantEachKindOnce(u user, links ...*link) {
	for _, sort := range []string{"set", "delete", "set_many"} {
		_, err := a.cluster.reference.Set(a.Context(), u.bucket, client.NewKey(a.name, sort), []byte("new"))
		must(a.T, err)
	}
	for _, l := range links {
		l.thaw(a.T)
	}
	time.Sleep(500 * time.Millisecond) // lets the late attempts run their course
	for sort, want := range map[string]string{"set": "new", "delete": "new", "set_many": "new", "put": "once"} {
		u.equal("values after "+sort, a.cluster.stored(u, a.key(sort)), []string{want})
	}
	a.cluster.wantSums(u, a.name, 1)
}

func (c *cluster) wantSums(u user, partition string, want int64) {
	k := client.NewKey(partition, "")
	eventually(u.T, func() error {
		counter, err := c.reference.Counter("counter", k).Value(u.Context(), client.R(client.All), client.Strict())
		if err != nil {
			return err
		}
		number, err := c.reference.Get(u.Context(), "number", k)
		if err != nil {
			return err
		}
		u.equal("counter", counter, want)
		u.equal("number", itemOf(number).texts(), []string{fmt.Sprint(want)})
		return nil
	})
}

func testFrozenNode(a attemptCase) error {
	l := a.oneLink()
	u := a.openWarm(l)
	l.freezeOneNode()
	if err := callEachKind(u, a.name, 10*time.Second); err != nil {
		return err
	}
	a.wantEachKindOnce(u, l)
	return nil
}

func testFrozenNodeAndLease(a attemptCase) error {
	const ttl = 6 * time.Second
	l := a.oneLink()
	u := a.openWarm(l)
	holder := u.start("lease", fields{"name": a.name, "options": fields{"ttl_ms": ttl.Milliseconds()}})
	holder.await(a.T, "held", "")
	l.freezeOneNode()
	time.Sleep(ttl + time.Second)
	if events := holder.eventsSoFar(); len(events) > 1 {
		return fmt.Errorf("the lease was lost: %+v", events)
	}
	u.do("release", fields{"target": holder.id})
	return waitForAll(map[string]*call{"lease": holder})
}

// testSlowReplies delays each reply by more than half of the timeout, so only the first attempt can succeed.
func testSlowReplies(a attemptCase, links ...*link) error {
	u := a.openWarm(links...)
	for _, l := range links {
		l.inject(linkFaults{replyDelay: 3 * time.Second})
	}
	// A write that needs a proof outwaits its last attempt, counting from the node's time in the delayed reply. The
	// libraries start attempts until that reply arrives, so such a write takes twice the delay and a second.
	const timeout = 5 * time.Second
	outwaitingTimeout := 2 * timeout
	if a.driver.library == goLibrary {
		outwaitingTimeout = timeout
	}
	if err := callEachKindWithin(u, a.name, timeout, outwaitingTimeout); err != nil {
		return err
	}
	a.wantEachKindOnce(u, links...)
	return nil
}

// testThinLink transfers a value in more than half of the timeout, so the link has no room for a second copy.
func testThinLink(a attemptCase) error {
	const size = 8 << 20
	l := a.oneLink()
	u := a.openWarm(l)
	options := fields{"timeout_ms": 7500}
	value := strings.Repeat("v", size)
	l.inject(linkFaults{bytesPerSecond: size / 4})
	if err := waitForAll(map[string]*call{"put": u.start("put", write(a.key(""), value, options))}); err != nil {
		return err
	}
	return waitForAll(map[string]*call{"get": u.start("get", fields{"key": a.key(""), "options": options})})
}

func testProbe(a attemptCase) error {
	links := a.linkPerNode()
	u, frozen := a.openWarm(links...), links[0]
	// series makes writes for a time, and returns the number that were sent to the first address.
	series := func(duration time.Duration) int {
		marker := uniqueName() + "."
		for end := time.Now().Add(duration); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
			u.do("set", write(newKey(uniqueName(), ""), marker, nil))
		}
		return frozen.count(marker)
	}
	frozen.inject(linkFaults{frozenBelow: math.MaxInt})
	eventually(a.T, func() error { return atLeast("calls that find the frozen node", series(time.Millisecond), 1) })
	series(time.Second)
	if err := atMost("calls to an address that has failed", series(6*time.Second), 0); err != nil {
		return err
	}
	frozen.thaw(a.T)
	eventually(a.T, func() error { return atLeast("calls to an address that works again", series(time.Second), 1) })
	return nil
}

// testBurst starts many calls on a new client. Each reply takes 100 ms, so most calls wait locally for longer
// than the hedge delay.
func testBurst(a attemptCase) error {
	calls := 2000
	if a.driver.library == "python" {
		calls = 500 // each needs a thread
	}
	l := a.oneLink()
	u := a.open(l)
	l.inject(linkFaults{replyDelay: 100 * time.Millisecond})
	value := func(i int) string { return fmt.Sprintf("<call %d>", i) }
	u.concurrently(calls, "put", func(i int) fields { return write(newKey(a.name+value(i)[5:], ""), value(i), nil) })
	err := errors.Join(atMost("attempts", l.count("<call "), calls*5/4), atMost("discoveries", l.count("/v1/cluster"), 5))
	// Threads and goroutines start in no particular order.
	if a.driver.library != "python" && a.driver.library != goLibrary {
		l.locked(func() {
			for i := range calls - 500 {
				if i%100 == 0 && bytes.Index(l.sent, []byte(value(i))) > bytes.Index(l.sent, []byte(value(i+500))) {
					err = errors.Join(err, fmt.Errorf("call %d was sent before call %d", i+500, i))
				}
			}
		})
	}
	return err
}
