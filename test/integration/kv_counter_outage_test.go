package integration

import (
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/internal/tools/doctor"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/replica"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/long"
)

var homeKey = client.NewKey("home", "")

func (c *cluster) createViews(cl *client.Client) client.Counter {
	_, _, err := cl.CreateBucket(c.t.Context(), client.Bucket{Name: "views", Conflict: client.ConflictCounter})
	must(c.t, err)
	c.Settle()
	return cl.Counter("views", homeKey)
}

// fillViews stores a counter to which each of many writers has added 1. Sending that many increments
// would take quadratic time.
func (c *cluster) fillViews(writers int, owners []int) {
	value := binary.AppendUvarint([]byte{1}, uint64(writers))
	for i := range writers {
		id := causal.RequestID(requestID()).WithMillis(time.Now().UnixMilli() + int64(i))
		value = append(append(value, id[:]...), 1, 2)
	}
	first := hooks(c.Node(owners[0]))
	now, err := first.NextHLC()
	must(c.t, err)
	version := causal.Version{Dot: causal.Dot{Actor: 1, HLC: now}, Value: append(value, 0, 0, 0)}
	for _, i := range owners {
		must(c.t, errors.Join(hooks(c.Node(i)).Store().Merge(c.t.Context(), []storage.MergeRequest{{
			Key:    replica.StorageKey(causal.ItemKey{Bucket: first.BucketID("views"), Partition: homeKey.Partition}),
			Policy: causal.Counter, Group: 3, State: causal.State{Versions: []causal.Version{version}},
		}})...))
	}
}

func wantCount(t *testing.T, counter client.Counter, want int, opts ...client.CallOption) {
	t.Helper()
	if got, err := counter.Value(t.Context(), opts...); err != nil || got != int64(want) {
		t.Fatalf("the counter is %d (%v), want %d", got, err, want)
	}
}

// counterFinding returns doctor's finding about counters, or the zero value.
func counterFinding(t *testing.T, cl *client.Client) doctor.Finding {
	findings, err := doctor.RunChecks(t.Context(), cl)
	must(t, err)
	if i := slices.IndexFunc(findings, func(f doctor.Finding) bool { return f.Check == "counters" }); i >= 0 {
		return findings[i]
	}
	return doctor.Finding{}
}

func TestFullCounterStaysWritable(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 4})
		ctx, cl := t.Context(), c.Client()
		views := c.createViews(cl)
		owners, others := c.Owners("views", homeKey.Partition)
		c.Crash(owners[2])
		c.Settle()
		const writers = 5120
		c.fillViews(writers, owners[:2])

		add := func(what string, counter client.Counter, want error, opts ...client.CallOption) {
			if _, err := counter.Add(ctx, 1, opts...); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", what, err, want)
			}
		}
		add("the caller's request ID", views, client.ErrTooManySiblings, client.WithRequestID(client.RequestID(requestID())))
		f := counterFinding(t, cl)
		if !strings.Contains(f.Message, "bucket views recently had 5120 writers") {
			t.Errorf("doctor reports %q", f.Message)
		}
		if !strings.HasSuffix(f.Help, "remove "+c.Name(owners[2])) {
			t.Errorf("doctor advises %q", f.Help)
		}

		var calls sync.WaitGroup
		for range 20 {
			calls.Go(func() { add("concurrent calls", views, nil) })
		}
		calls.Wait()
		add("a session", views, nil, client.InSession(cl.NewSession()))
		forwarded := client.Gateway(c.Conn(others[0])).Counter("views", homeKey)
		add("forwarded", forwarded, nil)
		add("forwarded in a session", forwarded, nil, client.InSession(cl.NewSession()))
		writer := client.RequestID(requestID()).WithMillis(time.Now().Add(time.Minute).UnixMilli())
		_, _, err := forwarded.SendTally(ctx, client.CounterTally{Writer: writer, Sequence: 1, Total: 1})
		if !errors.Is(err, client.ErrTooManySiblings) {
			t.Errorf("a client's forwarded writer got %v, want a rejection", err)
		}

		wantCount(t, views, writers+23)
	})
}

// A node that is no owner forwards an increment to the next owner if the first is slow. The first one's answer must
// still decide the outcome.
func TestForwardedIncrementAwaitsASlowOwner(t *testing.T) {
	const writers = 5120
	for name, tc := range map[string]struct {
		slowOwnerIsFull bool
		timeout         time.Duration
		wantErr         error
		wantCounted     int
	}{
		"rejected by all":     {true, 10 * time.Second, client.ErrTooManySiblings, 0},
		"applied by the slow": {false, 10 * time.Second, nil, 1},
		"no answer in time":   {true, 750 * time.Millisecond, client.ErrOutcomeUnknown, 0},
	} {
		t.Run(name, func(t *testing.T) {
			testcluster.Test(t, func(t *testing.T) {
				// Anti-entropy could fill the slow owner's counter while the increment is on its way.
				c := newCluster(t, testcluster.Options{Nodes: 4, Configure: func(_ int, cfg *config.Config) { cfg.RepairInterval = 0 }})
				views := c.createViews(c.Client())
				owners, others := c.Owners("views", homeKey.Partition)
				gateway := client.Gateway(c.Conn(others[0]))
				forwarded, session := gateway.Counter("views", homeKey), gateway.NewSession()
				// The node prefers the owner with the lowest latency.
				c.SetLinkDelay(others[0], owners[1], 20*time.Millisecond)
				c.SetLinkDelay(others[0], owners[2], 20*time.Millisecond)
				for range 20 {
					wantCount(t, forwarded, 0, client.R(client.All))
				}
				if tc.slowOwnerIsFull {
					c.fillViews(writers, owners)
				} else {
					c.fillViews(writers, owners[1:])
				}
				c.SetLinkDelay(others[0], owners[0], 800*time.Millisecond)
				writer := client.RequestID(requestID()).WithMillis(time.Now().Add(time.Minute).UnixMilli())
				_, _, err := forwarded.SendTally(t.Context(), client.CounterTally{Writer: writer, Sequence: 1, Total: 1},
					client.Timeout(tc.timeout), client.InSession(session))
				if !errors.Is(err, tc.wantErr) {
					t.Errorf("got %v, want %v", err, tc.wantErr)
				}
				if err == nil && session.Token() == gateway.NewSession().Token() {
					t.Error("the session has not observed the increment")
				}
				time.Sleep(time.Second) // a late attempt arrives
				wantCount(t, views, writers+tc.wantCounted, client.R(client.All))
			})
		})
	}
}

// A counter of the largest size passes through replication, hinted handoff, backup and restore.
func TestLargestCounterIsRestored(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: newArchiveConfigurer(t)})
		cl := c.Client()
		views := c.createViews(cl)
		c.setArchiving(true)
		c.Settle()
		c.Stop(2)
		c.Settle()
		c.fillViews(causal.MaxCounterWritersForNodes-1, []int{0, 1})
		_, err := views.Add(t.Context(), 1)
		must(t, err)
		c.Start(2)
		c.WaitReady()
		c.Settle()
		c.waitArchived(0)
		c.restoreAndWait(0, &pb.RestoreBucketRequest{Bucket: "views", To: "restored"})
		wantCount(t, cl.Counter("restored", homeKey), causal.MaxCounterWritersForNodes)
		c.Stop(0)
		c.Stop(1)
		wantCount(t, views, causal.MaxCounterWritersForNodes, client.R(client.One))
	})
}

// One node of three is dead for six hours. A hundred workers each increment a counter every five
// minutes, and a new client does so every five seconds.
func TestCounterThroughSixHourOutage(t *testing.T) {
	long.Test(t)
	t.Parallel()
	const outage = 6 * time.Hour
	bubble.TestLasting(t, outage, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(_ int, cfg *config.Config) {
			cfg.Partitions = config.Default().Partitions
		}})
		ctx, cl := t.Context(), c.Client()
		views := c.createViews(cl)
		out, back := c.LimitBandwidth([]int{0}, []int{1}, 10<<30) // only to count bytes
		var workers []*client.Client
		for range 100 {
			workers = append(workers, c.Client())
		}
		c.Crash(2)

		start, total := time.Now(), 0
		var bytes int64
		walWritten := func() uint64 {
			return hooks(c.Node(0)).Store().Metrics().WALBytesWritten + hooks(c.Node(1)).Store().Metrics().WALBytesWritten
		}
		add := func(from *client.Client) {
			before := out.BytesSent() + back.BytesSent()
			if _, err := from.Counter("views", homeKey).Add(ctx, 1); err != nil {
				t.Fatalf("increment %d, after %v: %v", total, time.Since(start), err)
			}
			bytes += out.BytesSent() + back.BytesSent() - before
			total++
		}
		for minute := range int(outage / time.Minute) {
			before, walBefore := total, walWritten()
			bytes = 0
			for second := minute * 60; second < (minute+1)*60; second++ {
				time.Sleep(time.Until(start.Add(time.Duration(second) * time.Second)))
				if second%3 == 0 {
					add(workers[second/3%len(workers)])
				}
				if second%5 == 0 {
					job, err := client.Open(ctx, []string{c.ClientAddr(0), c.ClientAddr(1), c.ClientAddr(2)}, client.DialWith(c.Dial))
					must(t, err)
					add(job)
					must(t, job.Close())
				}
			}
			if minute == 0 || minute%60 == 59 {
				t.Logf("minute %d: %d increments; for each, %d bytes between the nodes and %d in their write-ahead logs; doctor: %q",
					minute+1, total, bytes/int64(total-before), (walWritten()-walBefore)/uint64(total-before),
					counterFinding(t, cl).Message)
			}
		}
		wantCount(t, views, total)

		c.Start(2)
		c.WaitReady()
		for returned := time.Now(); counterFinding(t, cl).State != ""; time.Sleep(30 * time.Second) {
			if time.Since(returned) > 20*time.Minute {
				t.Fatal("the counter is still full 20 minutes after the node's return")
			}
			add(cl)
		}
		t.Logf("the warning ended after %v", time.Since(start))
		wantCount(t, views, total, client.R(client.All))
	})
}
