// Package transactions runs transactions, snapshots and single-item calls while the caller injects
// faults. It then checks that they were strictly serializable, that balances added up, and that each
// idempotency token took effect at most once.
//
// Every operation stays within one group of items, which spans two buckets. Linearizability is
// compositional, so checking each group as one object checks the whole store.
package transactions

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/test/check/indexcheck"
	"github.com/starling-db/starling/test/history"
)

// Name identifies the checker in violations and in history.Coverage.
const Name = "transactions"

// Buckets holds the names of the workload's linearizable buckets. The first has a secondary index.
var Buckets = [2]string{"ledger-a", "ledger-b"}

const (
	// Replicas is the replication factor of the buckets.
	Replicas = 3

	numWorkers = 4
	// The workers cycle through groupsPerCycle groups, so that tombstones can be purged between two
	// visits. They replace the groups after visitsPerGroup cycles, which bounds each history.
	groupsPerCycle = 8
	visitsPerGroup = 3
)

// Options configures the workload.
type Options struct {
	Addrs     []string
	Dial      func(ctx context.Context, addr string) (net.Conn, error)
	Seed      uint64
	ThinkTime time.Duration // mean pause between two operations of a worker
	// GroupRotationInterval is how long the workers use one group of items before they move to the next.
	GroupRotationInterval time.Duration
	// Trace, if not nil, receives a description of each finished operation.
	Trace func(string)
	// Coverage, if not nil, receives the counts of Check under Name. Each operation is one case.
	Coverage *history.Coverage
}

// Workload holds the clients and the history of a run.
type Workload struct {
	opts    Options
	started time.Time
	// routingClient is a regular client, which retries calls and coordinates reads. Each pinned client
	// sends a call once, to one node.
	routingClient *client.Client
	pinnedClients []*client.Client
	conns         []*grpc.ClientConn
	workers       []*worker
	clock         atomic.Int64

	mu     sync.Mutex // guards groups and their histories
	groups map[int]*group
}

// group is a set of items and their history.
type group struct {
	id        int
	tokenUses atomic.Int64
	ops       []*operation
}

func (g *group) ref(item int) client.ItemRef {
	return client.ItemRef{Bucket: Buckets[item%len(Buckets)], Key: client.NewKey(fmt.Sprintf("g%d-%d", g.id, item), "")}
}

// Open connects to a healthy cluster and creates the buckets. The caller must call Close.
func Open(ctx context.Context, o Options) (_ *Workload, err error) {
	l := &Workload{opts: o, started: time.Now(), groups: map[int]*group{}}
	if l.routingClient, err = client.Open(ctx, o.Addrs, client.DialWith(o.Dial)); err != nil {
		return nil, err
	}
	reconnect := grpc.ConnectParams{Backoff: backoff.DefaultConfig, MinConnectTimeout: 2 * time.Second}
	reconnect.Backoff.MaxDelay = time.Second
	for _, addr := range o.Addrs {
		conn, err := grpc.NewClient("passthrough:///"+addr, grpc.WithContextDialer(o.Dial),
			grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithConnectParams(reconnect))
		if err != nil {
			l.Close()
			return nil, err
		}
		l.conns, l.pinnedClients = append(l.conns, conn), append(l.pinnedClients, client.Through(conn))
	}
	for _, name := range Buckets {
		b := client.Bucket{Name: name, N: Replicas, Conflict: client.ConflictLinearizable}
		if _, _, err := l.routingClient.CreateBucket(ctx, b); err != nil {
			l.Close()
			return nil, err
		}
	}
	if _, err := l.routingClient.Indexes(Buckets[0]).Create(ctx, "balance", indexcheck.NumericValueFields); err != nil {
		l.Close()
		return nil, err
	}
	for i := range numWorkers {
		l.workers = append(l.workers, &worker{Workload: l, rng: rand.New(rand.NewPCG(o.Seed, uint64(i)))})
	}
	return l, nil
}

// Close closes the clients.
func (l *Workload) Close() {
	_ = l.routingClient.Close() // never fails
	for _, conn := range l.conns {
		_ = conn.Close() // fails only if it is already closed
	}
}

// CommitFirstTransfer retries transfers until one has committed, which also creates the bucket of
// transaction records. It must be called before Run, on a healthy cluster.
func (l *Workload) CommitFirstTransfer(ctx context.Context) error {
	w := l.workers[0]
	w.group = l.currentGroup()
	return retry(ctx, func() error {
		op := w.transfer()
		if err := w.write(ctx, op); err != nil || op.outcome == committed {
			return err
		}
		return errors.New("the transfer was confirmed only after a resend")
	})
}

// Run issues operations until ctx is done, and waits for those in flight. It may then be called again.
func (l *Workload) Run(ctx context.Context) {
	var running sync.WaitGroup
	for _, w := range l.workers {
		running.Go(func() {
			for workers.Sleep(ctx, time.Duration(w.rng.Int64N(2*int64(l.opts.ThinkTime)))) {
				w.group = l.currentGroup()
				w.runRandomOp(ctx)
			}
		})
	}
	running.Wait()
}

func (l *Workload) currentGroup() *group {
	visit := int(time.Since(l.started) / l.opts.GroupRotationInterval)
	id := visit/(groupsPerCycle*visitsPerGroup)*groupsPerCycle + visit%groupsPerCycle
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.groups[id] == nil {
		l.groups[id] = &group{id: id}
	}
	return l.groups[id]
}

// record ends an operation. err is the error of its last call.
func (l *Workload) record(g *group, op *operation, err error) {
	l.mu.Lock()
	op.end = l.clock.Add(1)
	g.ops = append(g.ops, op)
	l.mu.Unlock()
	if l.opts.Trace != nil {
		l.opts.Trace(fmt.Sprintf("group %d, %v (error: %v)", g.id, op, err))
	}
}

// Check reads and writes every item, and then checks the history. It must be called after Run, on a
// healthy cluster. It resolves any remaining locks, so call Inspect first.
func (l *Workload) Check(ctx context.Context) (violations []history.Violation) {
	w, tally := l.workers[0], l.opts.Coverage.Tally(Name)
	for _, id := range slices.Sorted(maps.Keys(l.groups)) {
		w.group = l.groups[id]
		var problems []string
		if err := retry(ctx, func() error { return w.rewriteAll(ctx) }); err != nil {
			problems = append(problems, fmt.Sprintf("the items are unavailable after the faults: %v", err))
		}
		for _, problem := range append(problems, checkHistory(w.group.ops, maxSearchSteps, tally)...) {
			violations = append(violations, history.Violation{
				Checker: Name, Op: -1, Message: fmt.Sprintf("group %d: %s", id, problem),
			})
		}
	}
	return violations
}

// RestoredBalances reads restored copies of the buckets, whose names have the given prefix. It
// returns the number of existing accounts and the sum of their balances, which must be zero.
func (l *Workload) RestoredBalances(ctx context.Context, prefix string) (accounts int, total int64, err error) {
	for _, g := range l.groups {
		for item := range numAccounts {
			var result *client.Result
			if err := retry(ctx, func() (err error) {
				result, err = l.routingClient.Get(ctx, prefix+g.ref(item).Bucket, g.ref(item).Key)
				return err
			}); err != nil {
				return 0, 0, err
			}
			if result.Found() {
				accounts, total = accounts+1, total+balance(valueOf(result))
			}
		}
	}
	return accounts, total, nil
}

// retry calls f until it succeeds, a limited number of times.
func retry(ctx context.Context, f func() error) error {
	err := f()
	for tries := 1; err != nil && tries < 30 && workers.Sleep(ctx, 300*time.Millisecond); tries++ {
		err = f()
	}
	return err
}

// Stats counts the operations of one or more runs.
type Stats struct {
	// Committed, Rejected and Unknown count multi-item writes by outcome. Deduplicated counts those
	// that were answered from the record of an earlier request.
	Committed, Rejected, Unknown, Deduplicated int
	// Snapshots and SingleItemOps count the other operations that did not fail.
	Snapshots, SingleItemOps int
}

// Add adds the counters of o to s.
func (s *Stats) Add(o Stats) {
	s.Committed += o.Committed
	s.Rejected += o.Rejected
	s.Unknown += o.Unknown
	s.Deduplicated += o.Deduplicated
	s.Snapshots += o.Snapshots
	s.SingleItemOps += o.SingleItemOps
}

// Stats counts the operations so far. It must not be called during Run.
func (l *Workload) Stats() (s Stats) {
	counters := map[outcome]*int{
		committed: &s.Committed, rejected: &s.Rejected, unknown: &s.Unknown, outcomeRead: &s.Snapshots,
		alreadyCommitted: &s.Deduplicated, tokenMismatch: &s.Deduplicated,
	}
	for _, g := range l.groups {
		for _, op := range g.ops {
			switch {
			case op.outcome == failed:
			case len(op.actions) == 1:
				s.SingleItemOps++
			default:
				*counters[op.outcome]++
			}
		}
	}
	return s
}
