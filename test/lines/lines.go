// Package lines runs a client workload against a linearizable bucket and records its history, while
// the caller injects faults. It also exercises leases and fencing tokens. It complements package
// workload, which covers the other conflict policies.
package lines

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/history"
)

// Bucket is the name of the linearizable bucket that the workload uses.
const Bucket = "load-linear"

// Options configures the workload.
type Options struct {
	// Sessions is the number of clients. In the history, they are numbered starting at First.
	Sessions, First int
	// ThinkTime is the mean pause between two actions of a session.
	ThinkTime time.Duration
	Seed      uint64
	// Timeout bounds one call, which may try several nodes. MaxAttempts bounds the calls per
	// operation.
	Timeout     time.Duration
	MaxAttempts int
	// Recorder records the operations. OnOpEnd is called after each operation, and must be safe for
	// concurrent use.
	Recorder *history.Recorder
	OnOpEnd  func(*history.Op)
}

// Load is a running workload.
type Load struct {
	opts     Options
	counters IncrementGenerator
	leases   leaseHistory
	clients  []*client.Client
	wg       sync.WaitGroup
	stop     context.CancelFunc
}

// Start creates the bucket, opens a client for each session and starts the workload.
func Start(ctx context.Context, addrs []string, o Options) (*Load, error) {
	l := &Load{opts: o}
	for i := range o.Sessions {
		cl, err := client.Open(ctx, addrs)
		if err == nil {
			l.clients = append(l.clients, cl)
			_, _, err = cl.CreateBucket(ctx, client.Bucket{Name: Bucket, N: 3, Conflict: client.ConflictLinearizable})
		}
		if err != nil {
			l.close()
			return nil, fmt.Errorf("open the client of session %d: %w", o.First+i, err)
		}
	}
	working, stop := context.WithCancel(ctx)
	l.stop = stop
	for i, cl := range l.clients {
		s := &session{load: l, index: o.First + i, client: cl, rng: rand.New(rand.NewPCG(o.Seed, uint64(o.First+i)+1))}
		l.wg.Go(func() { s.run(working) })
		if i < numLeaseHolders {
			l.wg.Go(func() { l.leases.runHolder(working, s.index, cl, rand.New(rand.NewPCG(o.Seed, uint64(i)))) })
		}
	}
	return l, nil
}

// numLeaseHolders is the number of clients that also compete for the lease.
const numLeaseHolders = 3

// Finish waits for operations in flight, closes the clients and returns any lease violations.
func (l *Load) Finish() []history.Violation {
	l.stop()
	l.wg.Wait()
	l.close()
	return l.leases.check()
}

// LeaseStats returns the number of completed lease periods and of successful fenced writes.
func (l *Load) LeaseStats() (held, written int) {
	l.leases.mu.Lock()
	defer l.leases.mu.Unlock()
	return len(l.leases.periods), len(l.leases.writes)
}

func (l *Load) close() {
	for _, cl := range l.clients {
		_ = cl.Close() // Close never fails
	}
}

// SplitOpsByBucket separates the operations on Bucket from all others.
func SplitOpsByBucket(ops []history.Op) (lines, others []history.Op) {
	for i := range ops {
		if ops[i].Key.Bucket == Bucket {
			lines = append(lines, ops[i])
		} else {
			others = append(others, ops[i])
		}
	}
	return lines, others
}
