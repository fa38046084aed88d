//go:build unix

package clients

import (
	"context"
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/long"
)

// lateAttempt keeps one attempt of a call from the nodes, so that a test can deliver it after the call.
type lateAttempt struct {
	kept    chan attempt // holds one
	arrived chan struct{}
}

func (l lateAttempt) keep(a attempt) {
	l.kept <- a
	close(l.arrived)
}

// keepFirst keeps the first attempt, and breaks its connection.
func (l lateAttempt) keepFirst(number int64, a attempt) (*http.Response, error) {
	if number != 1 {
		return a.forward()
	}
	l.keep(a)
	return nil, errDropped
}

// keepRetry delays the reply to the first attempt until a second one has arrived, and keeps that.
func (l lateAttempt) keepRetry(number int64, a attempt) (*http.Response, error) {
	if number == 2 {
		l.keep(a)
		return a.stall()
	}
	reply, err := a.forward()
	select {
	case <-l.arrived:
	case <-a.Context().Done():
	}
	return reply, err
}

// keepAfter503 is like keepFirst for the copy that a balancer sends after a node has answered 503.
func (l lateAttempt) keepAfter503(number int64, a attempt) (*http.Response, error) {
	if number == 1 {
		return rejection(http.StatusServiceUnavailable, "NOT_READY")(a)
	}
	return l.keepFirst(number-1, a)
}

// lateCase is a way in which an attempt becomes late.
type lateCase struct {
	name, balancer string
	intercept      func(lateAttempt, int64, attempt) (*http.Response, error)
}

// nginx would repeat a PUT or a DELETE whose connection breaks, and the library would see only the success.
var lateCases = []lateCase{
	{"first attempt", "", lateAttempt.keepFirst},
	{"retry", "", lateAttempt.keepRetry},
	{"nginx", "nginx", lateAttempt.keepFirst},
	{"nginx after 503", "nginx", lateAttempt.keepAfter503},
	{"haproxy after 503", "haproxy", lateAttempt.keepAfter503},
}

// The attempts of a call reach promptNode. The later write and then the late attempt reach isolatedNode,
// which cannot know that the call has succeeded.
const isolatedNode, promptNode = 0, 1

// TestLateAttempts delivers an attempt just after its call has returned and a later write has succeeded. At
// R = W = 1, an isolated node applies any attempt whose promise still holds, so only the library's wait protects
// the later write.
func TestLateAttempts(t *testing.T) {
	long.Test(t)
	t.Parallel() // it mostly waits
	c := startCluster(t)
	isolated := c.ClientFor([]string{c.Node(isolatedNode).Client})
	c.createSloppyBuckets(t)
	eventually(t, func() error {
		return isolated.Disturb(t.Context(), c.Node(isolatedNode).Name, client.Isolate, 2*time.Minute)
	})
	eachLibrary(t, func(t *testing.T, d *driver) {
		var running sync.WaitGroup
		for _, test := range lateCases {
			running.Go(func() { t.Run(test.name, func(t *testing.T) { test.run(t, d, c) }) })
		}
		running.Wait()
	})
}

// createSloppyBuckets creates the buckets "lww" and "merge", and waits until every node knows them.
func (c *cluster) createSloppyBuckets(t *testing.T) {
	for name, conflict := range map[string]client.Conflict{"lww": client.ConflictLWW, "merge": client.ConflictMerge} {
		eventually(t, func() error {
			_, _, err := c.reference.CreateBucket(t.Context(), client.Bucket{Name: name, Conflict: conflict})
			return err
		})
		for _, api := range c.apis {
			eventually(t, func() error {
				reply, err := http.Get("http://" + api + "/v1/buckets/" + name)
				if err != nil {
					return err
				}
				_ = reply.Body.Close()
				return atMost("status of bucket "+name, reply.StatusCode, http.StatusOK)
			})
		}
	}
}

func (test lateCase) run(t *testing.T, d *driver, c *cluster) {
	p := startProxies(t, c.apis...)
	url := p.urls[promptNode]
	if test.balancer != "" {
		url = c.StartProxy(test.balancer, p.hosts())
	}
	successor := d.open(t, fields{"discover": false}, "http://"+c.apis[isolatedNode])
	for _, kind := range []struct{ bucket, op string }{
		{"lww", "set"}, {"lww", "delete"}, {"lww", "set_many"}, {"default", "set"}, {"default", "delete"}, {"merge", "map_set"},
	} {
		if kind.op == "set_many" && test.name == "retry" {
			// A batch starts its second attempt after half of its time, and would then have to wait for as long again.
			continue
		}
		late := lateAttempt{make(chan attempt, 1), make(chan struct{})}
		var writes atomic.Int64
		p.intercept(func(a attempt) (*http.Response, error) {
			if a.URL.Host = c.apis[promptNode]; a.Method == http.MethodGet { // a health check
				return a.forward()
			}
			return test.intercept(late, writes.Add(1), a)
		})
		k := newKey(uniqueName(), "field")
		options := fields{"w": "one"}
		if kind.bucket == "default" {
			options["r"] = "one"
		}
		// A client that has seen a slow reply would start its next retry later.
		caller := d.open(t, fields{"discover": test.balancer == ""}, url)
		caller.in(kind.bucket).do(kind.op, anyWrite(kind.op, options, "stale", k))

		successor := successor.in(kind.bucket)
		successor.do("put", write(k, "later", fields{"w": "one"}))
		status := deliver(t, <-late.kept, c.apis[isolatedNode])
		got := result[item](successor, "get", fields{"key": k, "options": fields{"r": "one"}})
		successor.equal(fmt.Sprintf("values after a late %s in %s, which got status %d", kind.op, kind.bucket, status),
			got.texts(), []string{"later"})
	}
}

// anyWrite returns the arguments of a write. Only a batch uses more than the first key.
func anyWrite(op string, options fields, value string, keys ...key) fields {
	switch op {
	case "set_many", "delete_many":
		values := make([][]byte, len(keys))
		for i := range values {
			values[i] = []byte(value)
		}
		return fields{"keys": keys, "values": values, "options": options}
	case "map_set":
		return fields{"partition": keys[0][0], "name": string(keys[0][1]), "value": []byte(value), "options": options}
	}
	return write(keys[0], value, options)
}

// deliver sends an attempt to a node, although its client has gone, and returns the status.
func deliver(t *testing.T, a attempt, node string) int {
	a.Request = a.Clone(context.WithoutCancel(a.Context()))
	a.URL.Host = node
	reply, err := a.forward()
	must(t, err)
	must(t, reply.Body.Close())
	return reply.StatusCode
}

// TestSloppyWrites kills two nodes of five. No write may fail that needs only a sloppy quorum, even if its key
// has lost two owners, its item has just changed, or its first reply is lost.
func TestSloppyWrites(t *testing.T) {
	long.Test(t)
	t.Parallel()
	c := startNodes(t, 5)
	c.createSloppyBuckets(t)
	dead := c.ownersOf(t, "default", "k")[1:]
	var alive []string
	for i, api := range c.apis {
		if i != dead[0] && i != dead[1] {
			alive = append(alive, api)
		}
	}
	partitions := map[string][]string{}
	for _, bucket := range []string{"default", "lww", "merge"} {
		// Of these keys, the first has lost two owners.
		partitions[bucket] = []string{c.orphanedKey(t, bucket, dead), "a", "b", "c"}
	}
	backends := []string{c.apis[dead[0]], alive[0], alive[1]}
	urls := map[string]string{
		"direct": "http://" + alive[0], "nginx": c.StartProxy("nginx", backends), "haproxy": c.StartProxy("haproxy", backends),
	}
	c.Kill9(dead...)
	eachLibrary(t, func(t *testing.T, d *driver) {
		for name, url := range urls {
			t.Run(name, func(t *testing.T) { writeSloppily(d.open(t, fields{"discover": name == "direct"}, url), partitions) })
		}
		t.Run("lost replies", func(t *testing.T) {
			p := startProxies(t, alive...)
			p.intercept(loseReplies(1, attempt.forward))
			writeSloppily(d.open(t, fields{"discover": false}, p.urls...), partitions)
		})
	})
}

func writeSloppily(u user, partitions map[string][]string) {
	var running sync.WaitGroup
	for bucket, ops := range map[string][]string{
		"default": {"set", "set", "set_many"},
		"lww":     {"set", "delete", "set_many", "delete_many"},
		"merge":   {"map_set", "set", "set_many"},
	} {
		var keys []key
		for _, partition := range partitions[bucket] {
			keys = append(keys, newKey(partition, uniqueName()))
		}
		running.Go(func() {
			for _, op := range ops {
				calls := map[string]*call{}
				for i := range keys { // the batches overlap, and the last has one item
					calls[fmt.Sprintf("%s of key %d in %s", op, i, bucket)] = u.in(bucket).start(op, anyWrite(op, nil, "a", keys[i:]...))
				}
				if err := waitForAll(calls); err != nil {
					u.Error(err)
				}
			}
		})
	}
	running.Wait()
}
