package manynodes

import (
	"context"
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
)

// ListBuckets returns 300 buckets.
func (c *Cluster) ListBuckets(context.Context, ...client.CallOption) (all []client.Bucket, err error) {
	for i := range 300 {
		all = append(all, client.Bucket{
			Name: fmt.Sprintf("team-%03d-shopping-carts", i), ID: uint64(i + 1), N: 3, R: client.Quorum,
			W: client.Quorum, Conflict: client.ConflictSiblings,
			Durability: client.DurabilitySync, TTL: time.Duration(i%3) * 24 * time.Hour,
			RPO: time.Duration(i%2) * time.Minute, Created: c.now, Items: 123_456_789, Bytes: 1 << 41, Counted: true,
			Indexes: []client.Index{priceIndex},
		})
	}
	return all, nil
}

// Tasks returns 300 repair tasks in various states.
func (c *Cluster) Tasks(context.Context, ...client.CallOption) (*client.Tasks, error) {
	all := &client.Tasks{Missing: []string{c.nodes[3].Name}}
	for i := range 300 {
		t := c.newTask(fmt.Sprintf("%s-%d", c.nodes[i%len(c.nodes)].Name, i))
		t.State = client.TaskState(i%4 + 1)
		all.Tasks = append(all.Tasks, *t)
	}
	return all, nil
}

func (c *Cluster) newTask(id string) *client.Task {
	return &client.Task{
		ID: id, Kind: "repair", NodeName: c.nodes[0].Name, State: client.TaskRunning, Started: c.now.Add(-time.Hour),
		Arguments: []client.TaskArgument{{Name: "bucket", Value: "team-001-shopping-carts"}},
		Counters:  []client.TaskCounter{{Name: "pairs", Done: 411, Total: 1500}, {Name: "mended", Done: 12}},
	}
}

// Task returns a task with 1024 parts, each for a pair of nodes.
func (c *Cluster) Task(_ context.Context, id string, _ ...client.CallOption) (*client.Task, error) {
	t := c.newTask(id)
	for i := range 1024 {
		p := client.TaskPart{
			Nodes: []string{c.nodes[i%len(c.nodes)].Name, c.nodes[(i+1)%len(c.nodes)].Name}, Counters: t.Counters,
		}
		if i%9 == 0 {
			p.Error = "the node does not answer"
		}
		t.Parts = append(t.Parts, p)
	}
	return t, nil
}

// CheckArchive returns an intact archive that some nodes cannot reach.
func (c *Cluster) CheckArchive(context.Context, ...client.CallOption) (*client.Archive, error) {
	a := &client.Archive{
		On: true, Place: "s3://backups/webshop", From: c.now.Add(-90 * 24 * time.Hour),
		Until: c.now.Add(-3 * time.Second), Loss: 3 * time.Second, HeldBackBy: c.nodes[4].Name,
		Wishes: []client.RecoveryWish{
			{
				Bucket: "team-001-shopping-carts", RPO: time.Minute, RTO: time.Hour, Loss: 3 * time.Second,
				Restore: 2 * time.Hour,
			},
		},
	}
	a.Check = &client.ArchiveCheck{Time: c.now, Restorable: []client.TimeRange{{From: a.From, Until: a.Until}}}
	for i, n := range c.nodes {
		one := client.ArchivingNode{Name: n.Name, Until: a.Until}
		if i%20 == 4 {
			one.Problem, one.WaitingBytes = "the archive does not answer: connection refused", 3<<30
		}
		a.Nodes = append(a.Nodes, one)
	}
	return a, nil
}

// ListDrills returns one restore drill and one failover drill.
func (c *Cluster) ListDrills(context.Context, string, int, ...client.CallOption) ([]client.Drill, error) {
	return []client.Drill{
		{
			Began: c.now.Add(-time.Hour),
			Restore: &client.RestoreDrill{
				Bucket: "team-001-shopping-carts", Took: 4 * time.Minute, Loss: 2 * time.Second, Items: 1_000_000,
				Bytes: 1 << 33,
			},
		},
		{
			Began: c.now.Add(-26 * time.Hour), Problems: []string{"12 writes were acknowledged, and are missing"},
			Failover: &client.FailoverDrill{Node: c.nodes[1].Name, How: client.Pause, Gap: 900 * time.Millisecond},
		},
	}, nil
}

// ListRights returns 1000 per-team grants and a monitoring role.
func (c *Cluster) ListRights(context.Context, ...client.CallOption) (all []client.Grant, err error) {
	for i := range 1000 {
		all = append(all, client.Grant{
			To: fmt.Sprintf("team-%03d", i), Right: client.Permission(i%4 + 1), Bucket: fmt.Sprintf("team-%03d-*", i),
		})
	}
	return append(all, client.Grant{To: "grafana", Role: "monitor"},
		client.Grant{To: "@monitor", Right: client.PermissionView}), nil
}

// siblings returns the maximum number of siblings, with JSON, text and binary values.
func siblings(now time.Time) (all []client.Version) {
	for i := range 100 {
		value := []byte(`{"items": [` + strings.Repeat(`{"sku": "4711", "count": 2},`, 3000) + `{}]}`)
		switch i % 3 {
		case 1:
			value = []byte(strings.Repeat("Grüße aus dem Lager. ", 9000))
		case 2:
			value = []byte(strings.Repeat("\x00\xff\x80binary", 9000))
		}
		all = append(all, client.Version{
			Dot: client.Dot{Actor: causal.Actor(i + 1), HLC: causal.HLC(now.UnixMilli()) << 16}, Value: value,
		})
	}
	return all
}

// Get returns the same fake siblings for every key, with an explain trace.
func (c *Cluster) Get(context.Context, string, client.Key, ...client.CallOption) (*client.Result, error) {
	x := &client.Explain{
		Coordinator: c.nodes[0].Name, N: 3, Required: 2, Received: 2, Duration: 1400 * time.Microsecond,
	}
	for i := range 3 {
		x.Replicas = append(x.Replicas, client.ReplicaTrace{
			Node: c.nodes[i].Name, Zone: c.nodes[i].Zone, Action: "read",
			Asked: time.Duration(i*90) * time.Microsecond, Answered: time.Duration(i%2*700+600) * time.Microsecond,
			Outcome: "ok",
		})
	}
	return &client.Result{
		Versions: c.versions, Answered: 2,
		Context: client.ContextFromBytes([]byte("a context of some length, as they are")), Explain: x,
	}, nil
}

// Query returns one page of fake items and a resume token.
func (c *Cluster) Query(
	_ context.Context, _ string, partition []byte, r client.Range, _ ...client.CallOption,
) iter.Seq2[client.Page, error] {
	return func(yield func(client.Page, error) bool) {
		page := client.Page{Resume: []byte("next")}
		for i, v := range c.versions[:min(r.Limit, 100)] {
			page.Items = append(page.Items,
				client.Item{
					Key:      client.Key{Partition: partition, Sort: fmt.Appendf(nil, "2026-03-14T15:%02d", i)},
					Versions: []client.Version{v},
				})
		}
		yield(page, nil)
	}
}

// Scan returns one page of fake items and a resume token.
func (c *Cluster) Scan(
	ctx context.Context, bucket string, s client.ScanOptions, _ ...client.CallOption,
) iter.Seq2[client.Page, error] {
	return c.Query(ctx, bucket, []byte("cart:42"), client.Range{Limit: s.Limit})
}

// Login always fails with client.ErrPermission.
func (c *Cluster) Login(context.Context, string, string, ...client.CallOption) (client.Token, error) {
	return client.Token{}, fmt.Errorf("the fake cluster does not support login: %w", client.ErrPermission)
}
