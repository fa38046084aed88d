package console_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/console"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/fake/manynodes"
	"github.com/starling-db/starling/test/long"
)

// textMismatch returns the first text that a page lacks, or "". A text that starts with "!" must be
// absent instead.
func textMismatch(page string, texts []string) string {
	for _, text := range texts {
		if rest, absent := strings.CutPrefix(text, "!"); strings.Contains(page, rest) == absent {
			return text
		}
	}
	return ""
}

func checkPageText(t *testing.T, h http.Handler, path string, texts ...string) {
	t.Helper()
	page := serveRequest(h, "GET", path).Body.String()
	if text := textMismatch(page, texts); text != "" {
		t.Errorf("%s does not match %q:\n%s", path, text, page)
	}
}

// realConsole is the console of n1 in a cluster of three real nodes.
type realConsole struct {
	*testcluster.Cluster
	t        *testing.T
	n1Client *client.Client
}

func newRealConsole(t *testing.T, repairInterval time.Duration) realConsole {
	c := testcluster.New(t, testcluster.Options{
		Nodes: 3, // the nodes have no console of their own
		Configure: func(_ int, cfg *config.Config) {
			cfg.RepairInterval, cfg.DiskReserve = repairInterval, 64<<20
		},
	})
	return realConsole{c, t, client.Through(c.Conn(0))}
}

// waitForText polls a page until it matches. Each attempt uses a new handler to bypass the caches.
func (c realConsole) waitForText(path string, texts ...string) {
	c.t.Helper()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(200 * time.Millisecond) {
		page := serveRequest(console.New(console.Options{
			Cluster: c.n1Client, Node: "n1",
			IsEncrypted: func(context.Context) bool { return false }, User: func(context.Context) string { return "" },
		}), "GET", path).Body.String()
		text := textMismatch(page, texts)
		if text == "" {
			return
		}
		if time.Now().After(deadline) {
			c.t.Fatalf("%s does not match %q:\n%s", path, text, page)
		}
	}
}

// totalRequestRate returns the sum of the request rates of all intervals.
func (c realConsole) totalRequestRate(node string) (total float64) {
	a, err := c.n1Client.Activity(c.t.Context(), client.ActivityScope{Node: node, Range: 15 * time.Minute})
	if err != nil {
		c.t.Fatal(err)
	}
	for _, interval := range a.Intervals {
		total += interval.RequestRate
	}
	return total
}

// TestActivityOfRealNodes follows a cluster through load, a full disk, a stall and a crash.
func TestActivityOfRealNodes(t *testing.T) {
	long.Test(t)
	c := newRealConsole(t, 0)
	c.Stop(1) // a node monitors its disk only if the free space is known at startup
	c.SetDiskFree(1, 1<<30)
	c.Start(1)
	c.WaitReady()
	for i := 1; i <= 2; i++ {
		key := &pb.ItemKey{PartitionKey: fmt.Append(nil, i)}
		if _, err := c.KV(i).Put(t.Context(), &pb.PutRequest{Bucket: "default", Key: key}); err != nil {
			t.Fatal(err)
		}
	}
	c.SetDiskFree(1, 1<<20)
	c.EventuallyWithin(time.Minute, "the writes are sampled",
		func() bool { return c.totalRequestRate("n2") > 0 && c.totalRequestRate("n3") > 0 })
	n1, sum, all := c.totalRequestRate("n1"), c.totalRequestRate("n2")+c.totalRequestRate("n3"), c.totalRequestRate("")
	if n1 != 0 || math.Abs(all-sum) > 1e-9 {
		t.Errorf("the rate is %v on n1, %v on the other nodes, and %v in the cluster", n1, sum, all)
	}
	c.waitForText("/?range=24h", "first repair pending on 3 nodes", "! ago", "each point covers 20m", "!No data from")
	c.waitForText("/nodes/n3", "<figure", " cores", "n3</a> started", "!n1</a> started")
	c.waitForText("/nodes", "1 node is unhealthy", "alive: rejecting writes", "<small>full</small>")
	c.waitForText("/events", "degraded: rejecting writes")
	if _, err := c.n1Client.Activity(t.Context(), client.ActivityScope{
		Node: "n9",
	}); !errors.Is(err, client.ErrUnknownNode) {
		t.Errorf("the activity of an unknown node: %v", err)
	}

	c.SetLinkDelay(0, 2, 10*time.Second)
	a, err := c.n1Client.Activity(t.Context(), client.ActivityScope{}, client.Timeout(5*time.Second))
	if err != nil || !slices.Equal(a.Missing, []string{"n3"}) {
		t.Errorf("with a stalled node: %+v, %v", a, err)
	}
	c.Heal()
	c.Crash(2)
	c.waitForText("/", "No data from n3 (dead)", `<td data-l="CPU" class="n"><span class="amount off">no data`,
		"<code>starling cluster replace n3</code>")
	c.waitForText("/nodes/n3", "No data from n3 (dead)", "marked dead by n1", "starling cluster replace n3", "!<figure")
	c.Start(2)
	c.waitForText("/", "!No data from", "Shaded periods", "reachable again from n1")
}

func TestLastFullRepairOfRealNodes(t *testing.T) {
	long.Test(t)
	newRealConsole(t, time.Second).waitForText("/", "s ago", "oldest across all partitions", "!not yet")
}

// renamedCluster is a cluster whose nodes are named n1, n2 and so on, and are listed in lexical order. Node
// n2 reports no activity, and an event contains markup.
type renamedCluster struct{ *manynodes.Cluster }

func (c renamedCluster) Status(ctx context.Context, opts ...client.CallOption) (*client.Status, error) {
	s, err := c.Cluster.Status(ctx, opts...)
	if err != nil {
		return nil, err
	}
	for i := range s.Nodes {
		s.Nodes[i].Name = fmt.Sprint("n", i+1)
	}
	s.Nodes[1].Version = "1.3.0"
	slices.SortFunc(s.Nodes, func(a, b client.NodeStatus) int { return strings.Compare(a.Name, b.Name) })
	return s, nil
}

func (c renamedCluster) Activity(context.Context, client.ActivityScope, ...client.CallOption) (*client.Activity, error) {
	return &client.Activity{
		Conflicts: &client.ConflictReport{}, BucketEvents: &client.BucketEvents{},
		Missing: []string{"n2"},
		Events:  []client.NodeEvent{{Time: c.Now(), Node: "<i>", Message: "<b>run starling bucket drop carts</b>"}},
	}, nil
}

func newRenamedConsole(t *testing.T) http.Handler {
	c := renamedCluster{newFakeCluster(t, 12, 16)}
	o := c.ConsoleOptions()
	o.Cluster = c
	return console.New(o)
}

func TestNodesAreSortedByName(t *testing.T) {
	row := regexp.MustCompile(`<th data-l="Node"><a href="/nodes/(\w+)"`)
	for path, want := range map[string]string{
		"/nodes": "n1 n2 n3 n4 n5 n6 n7 n8 n9 n10 n11 n12", "/": "n1 n2 n3 n4 n5 n6 n7 n8 n9 n10",
	} {
		var names []string
		for _, match := range row.FindAllStringSubmatch(
			serveRequest(newRenamedConsole(t), "GET", path).Body.String(), -1,
		) {
			names = append(names, match[1])
		}
		if got := strings.Join(names, " "); got != want {
			t.Errorf("%s lists %s, want %s", path, got, want)
		}
	}
}

func TestSilentNodeShowsNoActivity(t *testing.T) {
	checkPageText(t, newRenamedConsole(t), "/nodes/n2", "No data from n2 (no response)",
		"repair lag 3s", "The list may be incomplete: no data from n2",
		"! ago", "!0.00 cores", "!no TLS")
}

// missingActivityCluster is a cluster in which node n2 does not report its activity.
type missingActivityCluster struct{ renamedCluster }

func (missingActivityCluster) Activity(context.Context, client.ActivityScope, ...client.CallOption) (*client.Activity, error) {
	return &client.Activity{Missing: []string{"n2"}, Conflicts: &client.ConflictReport{}}, nil
}

func TestEventListIsMarkedIncomplete(t *testing.T) {
	c := missingActivityCluster{renamedCluster{newFakeCluster(t, 12, 16)}}
	o := c.ConsoleOptions()
	o.Cluster = c
	checkPageText(t, console.New(o), "/nodes/n2", "The list may be incomplete", "!no recent events")
}

func TestPlaceholdersHaveNoCopyButton(t *testing.T) {
	checkPageText(t, newRenamedConsole(t), "/ring", "<code>starling ring KEY</code></span>",
		"<code>starling cluster status</code><button")
}

func TestEventsAreEscaped(t *testing.T) {
	checkPageText(t, newRenamedConsole(t), "/events",
		"&lt;b&gt;run starling bucket drop carts&lt;/b&gt;", "!<i>", "!<code>")
}
