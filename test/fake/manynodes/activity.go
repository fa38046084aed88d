package manynodes

import (
	"context"
	"iter"
	"math"
	"strings"
	"time"

	"github.com/starling-db/starling/client"
)

// Activity returns a fake time series of oscillating load, in which a few intervals have no data.
// Some nodes have no history for the first intervals, and nodes that are not alive are reported as
// missing.
func (c *Cluster) Activity(
	_ context.Context, scope client.ActivityScope, _ ...client.CallOption,
) (*client.Activity, error) {
	const intervals = 90
	a := &client.Activity{Step: scope.Range / intervals, Conflicts: c.conflicts(scope.Conflicts)}
	if scope.BucketEvents {
		a.BucketEvents = c.bucketEvents()
	}
	for i, n := range c.nodes {
		if scope.Node != "" && scope.Node != n.Name {
			continue
		}
		if n.Liveness == client.Dead && len(a.Events) < 100 {
			a.Events = append(a.Events, client.NodeEvent{
				Time: c.now.Add(-n.Silent), Node: n.Name, Message: "marked dead by " + c.nodes[0].Name, Warning: true,
			})
		}
		if n.Liveness != client.Alive {
			a.Missing = append(a.Missing, n.Name)
			continue
		}
		r := client.NodeResources{
			ID: n.ID, Name: n.Name, CPUCores: new(1.5 + float64(i%7)/4), MemoryBytes: new(uint64(900+i) << 23),
			MemoryLimitBytes: new(uint64(16 << 30)), DiskFreeBytes: new(uint64(400+i) << 30),
			CertificateExpires: c.now.Add(time.Duration(i%30*24-7) * time.Hour), LastFullRepairAge: &n.Lag.Worst.Age,
		}
		if n.Reason != "" {
			r.DiskFreeBytes, r.DiskFull = new(uint64(811<<20)), true
		}
		a.Nodes = append(a.Nodes, r)
	}
	for i := range intervals {
		interval := client.ActivityInterval{End: c.now.Add(time.Duration(i+1-intervals) * a.Step)}
		if i/4 != 10 {
			interval.Nodes = len(a.Nodes) - max(10-i, 0)*len(a.Nodes)/20
		}
		nodes, wave := float64(interval.Nodes), 1+math.Sin(float64(i)/8)*.6+math.Sin(float64(i))*.1
		interval.RequestRate, interval.FailureRate = 1200*wave*nodes, float64(i%30/27*90)*nodes
		interval.P50, interval.P99 = time.Duration(900e3*wave), time.Duration(7e6*wave)
		interval.CPUCores, interval.MemoryBytes = new(2*wave*nodes), new(uint64(nodes)*uint64(900+i)<<23)
		interval.DiskBytes = uint64(nodes) * (uint64(i)<<27 + 1<<38)
		a.Intervals = append(a.Intervals, interval)
	}
	return a, nil
}

// conflicts returns a fictional conflict report, or nil if q is nil.
func (c *Cluster) conflicts(q *client.ConflictQuery) *client.ConflictReport {
	if q == nil {
		return nil
	}
	r := &client.ConflictReport{Buckets: []client.BucketConflicts{{Bucket: "sessions", Count: 1204}}}
	r.Siblings = &client.SiblingReport{Buckets: []client.BucketSiblings{{Bucket: "carts", Reads: 52117, LastRead: c.now}}}
	if q.SampleBucket != "" {
		r.Samples = []client.ConflictSample{{
			Key: client.NewKey(strings.Repeat("k", 256), "sort"), Truncated: true,
			Detected: c.now, Discarded: c.now.Add(-time.Hour), Winner: c.now.Add(-time.Minute),
		}}
	}
	return r
}

// bucketEvents returns as many fictional changes as a node reports.
func (c *Cluster) bucketEvents() *client.BucketEvents {
	list := new(client.BucketEvents)
	for i := range 100 {
		list.Events = append(list.Events, client.BucketEvent{
			Time: c.now.Add(-time.Duration(i) * time.Hour), Node: c.nodes[i%len(c.nodes)].Name, User: "deployment-pipeline",
			Bucket: "team-001-shopping-carts", Change: "alter r=local_quorum, ttl=720h0m0s", Uncertain: i == 2,
		})
	}
	return list
}

// SlowRequests returns as many fictional requests as a node reports.
func (c *Cluster) SlowRequests(context.Context, ...client.CallOption) (*client.SlowRequests, error) {
	slow := &client.SlowRequests{Missing: c.NodeNames()[3:4]}
	for i := range 1000 {
		node := c.nodes[i%len(c.nodes)].Name
		r := client.SlowRequest{
			Time: c.now.Add(-time.Duration(i) * time.Second), Node: node, Op: "put", Bucket: "team-001-shopping-carts",
			User: "checkout", Token: uint64(i) * 0x9e3779b97f4a7c15, Took: time.Duration(600+i*70) * time.Millisecond,
			Outcome: "ok", WaitedFor: node + " (write, 598ms), " + c.nodes[1].Name + " (write, 12ms)",
		}
		if i%5 == 2 {
			r.Outcome = "QUORUM_NOT_REACHED"
		}
		slow.Requests = append(slow.Requests, r)
	}
	return slow, nil
}

// History returns a fictional warning, and more states with more and larger siblings than a page shows.
func (c *Cluster) History(
	context.Context, string, client.Key, client.HistoryOptions, ...client.CallOption,
) iter.Seq2[client.HistoryEvent, error] {
	return func(yield func(client.HistoryEvent, error) bool) {
		start := c.now.Add(-time.Hour)
		notice := &client.HistoryNotice{Kind: "inexact", From: start, To: c.now, Message: "a node was cut off"}
		more := yield(client.HistoryEvent{Notice: notice}, nil)
		for i := 0; more && i < 40; i++ {
			at := start.Add(time.Duration(i) * time.Minute)
			e := &client.HistoryEntry{Change: client.ItemWritten, Time: at, At: at.Add(time.Second), Uncertain: true}
			for range 6 {
				e.Versions = append(e.Versions, client.Version{Value: []byte(strings.Repeat("<cart> ", 1000))})
			}
			more = yield(client.HistoryEvent{Entry: e}, nil)
		}
	}
}
