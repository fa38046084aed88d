package lease

import (
	"context"
	"errors"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/memcluster"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// partitionableClient is a client that a test can partition from the cluster.
type partitionableClient struct {
	*client.Client
	cluster     *memcluster.Cluster
	mu          sync.Mutex
	partitioned bool
	conns       []net.Conn
}

func connect(t *testing.T, cluster *memcluster.Cluster) *partitionableClient {
	t.Helper()
	l := &partitionableClient{cluster: cluster}
	c, err := client.Open(t.Context(), cluster.Addrs(), client.DialWith(l.dial))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	l.Client = c
	return l
}

func (l *partitionableClient) dial(ctx context.Context, addr string) (net.Conn, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.partitioned {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: syscall.EHOSTUNREACH}
	}
	conn, err := l.cluster.Dial(ctx, addr)
	if err == nil {
		l.conns = append(l.conns, conn)
	}
	return conn, err
}

func (l *partitionableClient) setPartitioned(down bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.partitioned = down
	for _, conn := range l.conns {
		_ = conn.Close() // it may be closed already
	}
	l.conns = nil
}

func mustAcquire(t *testing.T, l *partitionableClient, name string, opts ...Option) *Held {
	t.Helper()
	held, err := Acquire(t.Context(), l.Client, name, opts...)
	if err != nil {
		t.Fatal(err)
	}
	return held
}

func mustRelease(t *testing.T, held *Held) {
	t.Helper()
	if err := held.Release(); err != nil {
		t.Error(err)
	}
	if cause := context.Cause(held.Context()); !errors.Is(cause, ErrReleased) {
		t.Errorf("a released lease has ended with %v", cause)
	}
}

// Fencing tokens increase regardless of how the previous lease ended.
func TestTokensIncrease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := connect(t, memcluster.Start(t, 3))
		ctx, last := t.Context(), uint64(0)
		checkIncreased := func(how string, token uint64) {
			t.Helper()
			if token <= last {
				t.Errorf("after %s the token is %x, and was %x", how, token, last)
			}
			last = token
		}
		held := mustAcquire(t, l, "job")
		checkIncreased("nothing", held.Token())
		time.Sleep(time.Minute)
		if i, err := Get(ctx, l.Client, "job"); err != nil || i == nil || i.Token != last ||
			i.dot.HLC == client.HLC(last) {
			t.Errorf("after renewals the token has changed, or there were none: %+v, %v", i, err)
		}
		mustRelease(t, held)
		if i, err := Get(ctx, l.Client, "job"); err != nil || i != nil {
			t.Errorf("a released lease is held: %+v, %v", i, err)
		}
		taken, err := Take(ctx, l.Client, "job")
		if err != nil {
			t.Fatal(err)
		}
		checkIncreased("a release", taken.Token)
		began := time.Now()
		held = mustAcquire(t, l, "job") // blocks until the previous lease expires
		checkIncreased("an expiry", held.Token())
		if waited := time.Since(began); waited < DefaultTTL || waited > DefaultTTL+3*time.Second {
			t.Errorf("an unrenewed lease expired after %v", waited)
		}
		if _, err := l.Delete(ctx, DefaultBucket, client.NewKey("job", "")); err != nil {
			t.Fatal(err)
		}
		<-held.Context().Done()
		if cause := context.Cause(held.Context()); !errors.Is(cause, ErrLost) {
			t.Errorf("a deleted lease has ended with %v", cause)
		}
		next := mustAcquire(t, l, "job")
		checkIncreased("a deletion", next.Token())
		mustRelease(t, next)
	})
}

// A holder that is partitioned from the cluster loses its lease before another client acquires it.
func TestPartitionedHolderLosesLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := memcluster.Start(t, 3)
		first, second := connect(t, cluster), connect(t, cluster)
		held := mustAcquire(t, first, "job", Label("first"))
		if _, err := Acquire(t.Context(), second.Client, "job", NoWait()); !errors.Is(err, ErrHeld) {
			t.Fatalf("a second holder: %v", err)
		}
		time.Sleep(time.Minute)
		if err := held.Context().Err(); err != nil {
			t.Fatalf("the lease has ended: %v", context.Cause(held.Context()))
		}
		first.setPartitioned(true)
		next := mustAcquire(t, second, "job", Label("second"))
		select {
		case <-held.Context().Done():
		default:
			t.Error("there are two holders")
		}
		if cause := context.Cause(held.Context()); !errors.Is(cause, ErrLost) {
			t.Errorf("the first one has ended with %v", cause)
		}
		first.setPartitioned(false)
		time.Sleep(30 * time.Second) // wait for the client to reconnect
		// Late operations by the first holder have no effect.
		if err := held.Release(); err != nil {
			t.Error(err)
		}
		if err := Release(t.Context(), first.Client, "job", held.Token()); !errors.Is(err, ErrLost) {
			t.Errorf("a late release: %v", err)
		}
		// Simulate a delayed release that was sent before the lease changed holders.
		if err := held.store.release(t.Context(), held.info); !errors.Is(err, ErrLost) {
			t.Errorf("delayed release with the old lease version: %v", err)
		}
		if _, err := Renew(t.Context(), first.Client, "job", held.Token()); !errors.Is(err, ErrLost) {
			t.Errorf("a late renewal: %v", err)
		}
		if i, err := Get(t.Context(), first.Client, "job"); err != nil || i == nil ||
			i.Token != next.Token() || i.Label != "second" {
			t.Errorf("it is held by %+v, %v", i, err)
		}
		mustRelease(t, next)
	})
}

// The holder keeps its lease, and can release it, if renewals take effect but their replies are
// temporarily lost.
func TestLeaseSurvivesLostReplies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := memcluster.Start(t, 3)
		l := connect(t, cluster)
		held := mustAcquire(t, l, "job")
		var lost atomic.Int32
		for range 5 {
			cluster.InterceptReplies(func(_ context.Context, method string, _ any) error {
				if method == "Change" {
					lost.Add(1)
					return status.Error(codes.Unavailable, "the connection broke")
				}
				return nil
			})
			time.Sleep(8 * time.Second)
			cluster.InterceptReplies(nil)
			time.Sleep(3 * time.Second)
			if held.Context().Err() != nil {
				t.Fatalf("the lease is lost: %v", context.Cause(held.Context()))
			}
		}
		if lost.Load() < 5 {
			t.Errorf("only %d replies were lost", lost.Load())
		}
		mustRelease(t, held)
		mustRelease(t, mustAcquire(t, l, "job", NoWait()))
	})
}

// Clients contend for one lease while connections break at random. No two clients ever consider
// themselves the holder at the same time, and fencing tokens increase.
func TestNeverTwoHolders(t *testing.T) {
	long.Test(t)
	synctest.Test(t, func(t *testing.T) {
		cluster := memcluster.Start(t, 3)
		var (
			running sync.WaitGroup
			holders atomic.Int64
			mu      sync.Mutex
			tokens  []uint64
		)
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Minute)
		defer cancel()
		for i := range 5 {
			l, rng := connect(t, cluster), rand.New(rand.NewPCG(uint64(i), 1))
			running.Go(func() {
				for {
					held, err := Acquire(ctx, l.Client, "job", TTL(3*time.Second))
					if ctx.Err() != nil {
						if err == nil {
							_ = held.Release() // the test is over
						}
						return
					}
					if err != nil {
						t.Errorf("acquire: %v", err)
						return
					}
					mu.Lock()
					tokens = append(tokens, held.Token())
					mu.Unlock()
					if held.Context().Err() == nil {
						if holders.Add(1) > 1 {
							t.Errorf("two holders at %v", time.Now())
						}
						l.setPartitioned(rng.IntN(2) == 0)
						select {
						case <-held.Context().Done():
						case <-time.After(time.Duration(rng.IntN(10_000)) * time.Millisecond):
						}
						holders.Add(-1)
					}
					_ = held.Release() // fails if the client is partitioned
					l.setPartitioned(false)
				}
			})
		}
		running.Wait()
		if len(tokens) < 50 {
			t.Errorf("only %d leases in 20 minutes", len(tokens))
		}
		for i := 1; i < len(tokens); i++ {
			if tokens[i] <= tokens[i-1] {
				t.Errorf("token %x came after %x", tokens[i], tokens[i-1])
			}
		}
	})
}

func TestInvalidOptionsAreRejected(t *testing.T) {
	for name, opt := range map[string]Option{
		"short": TTL(MinTTL - 1), "long": TTL(MaxTTL + 1), "label": Label(string(make([]byte, maxLabelBytes+1))),
	} {
		if _, err := Acquire(t.Context(), nil, "job", opt); !errors.Is(err, client.ErrInvalidArgument) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestOnExtendedMayCallUntil(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var held atomic.Pointer[Held]
		var matches atomic.Int32
		held.Store(mustAcquire(t, connect(t, memcluster.Start(t, 3)), "job", OnExtended(func(until time.Time) {
			if h := held.Load(); h != nil && h.Until().Equal(until) {
				matches.Add(1)
			}
		})))
		time.Sleep(time.Minute)
		mustRelease(t, held.Load())
		if matches.Load() == 0 {
			t.Error("Until never returned the callback's argument")
		}
	})
}
