package lease

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/test/memcluster"
)

// renewalCase is a lease with a TTL of ten seconds.
type renewalCase struct {
	*testing.T
	cluster *memcluster.Cluster
	client  *client.Client
	holder  Option
	token   uint64
}

func runRenewalCase(t *testing.T, test func(*renewalCase)) {
	synctest.Test(t, func(t *testing.T) {
		c := &renewalCase{T: t, cluster: memcluster.Start(t, 3)}
		conn := connect(t, c.cluster)
		c.client, c.holder = conn.Client, Holder(newHolder(t, conn))
		c.token = c.must(Take(t.Context(), c.client, "job", c.holder, TTL(10*time.Second), Label("old"))).Token
		test(c)
	})
}

func (c *renewalCase) must(i Info, err error) Info {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
	return i
}

func (c *renewalCase) renew(opts ...Option) (Info, error) {
	return Renew(c.Context(), c.client, "job", c.token, opts...)
}

// wantHeldUntil checks that another client can take the lease soon after end, but not before.
func (c *renewalCase) wantHeldUntil(end time.Time) {
	c.Helper()
	time.Sleep(time.Until(end))
	if _, err := Take(c.Context(), c.client, "job", NoWait()); !errors.Is(err, ErrHeld) {
		c.Fatalf("while the holder relies on the lease, another client got %v, want ErrHeld", err)
	}
	time.Sleep(2 * time.Second)
	c.must(Take(c.Context(), c.client, "job", NoWait()))
}

// beforeWrite calls hook before each write to the lease, with the write's number, which starts at 1.
func (c *renewalCase) beforeWrite(hook func(n int32) error) {
	var numWrites atomic.Int32
	c.cluster.Intercept(func(_ context.Context, method string, _ any) error {
		if method != "Change" {
			return nil
		}
		return hook(numWrites.Add(1))
	})
}

// The HTTP API calls Renew when a request arrives, however late that is.
func TestLateRenewalKeepsExpiration(t *testing.T) {
	runRenewalCase(t, func(c *renewalCase) {
		lengthened := c.must(c.renew(TTL(time.Minute)))
		c.must(c.renew(TTL(10 * time.Second)))
		time.Sleep(5 * time.Second)
		c.must(c.renew())
		c.wantHeldUntil(lengthened.Until)
	})
}

// A call reads the lease, and then writes it. Another renewal takes effect in between.
func TestOvertakenRenewal(t *testing.T) {
	for name, test := range map[string]struct {
		call    func(*renewalCase) (Info, error)
		write   int32 // the number of the write that is overtaken
		wantTTL time.Duration
	}{
		"without TTL": {func(c *renewalCase) (Info, error) { return c.renew() }, 1, time.Minute},
		"with TTL":    {func(c *renewalCase) (Info, error) { return c.renew(TTL(10 * time.Second)) }, 1, 10 * time.Second},
		"repeated acquisition": {func(c *renewalCase) (Info, error) {
			return Take(c.Context(), c.client, "job", c.holder, TTL(10*time.Second), Label("old"))
		}, 2, time.Minute},
	} {
		t.Run(name, func(t *testing.T) {
			runRenewalCase(t, func(c *renewalCase) {
				other, promised := connect(c.T, c.cluster), make(chan time.Time, 1)
				c.beforeWrite(func(n int32) error {
					if n == test.write {
						i, err := Renew(c.Context(), other.Client, "job", c.token, TTL(time.Minute), Label("new"))
						if err != nil {
							c.Error(err)
						}
						promised <- i.Until
					}
					return nil
				})
				if got := c.must(test.call(c)); got.TTL != test.wantTTL || got.Label != "new" {
					c.Errorf("got the TTL %v and the label %q, want %v and the new label", got.TTL, got.Label, test.wantTTL)
				}
				c.wantHeldUntil(<-promised)
			})
		})
	}
}

func TestBackgroundRenewalKeepsExpiration(t *testing.T) {
	runRenewalCase(t, func(c *renewalCase) {
		conn := connect(c.T, c.cluster)
		held := mustAcquire(c.T, conn, "job", c.holder)
		lengthened := c.must(c.renew(TTL(time.Minute)))
		time.Sleep(20 * time.Second)
		if left := time.Until(held.Until()); left <= 0 || left > 10*time.Second {
			c.Errorf("the lease has %v left, want at most its own TTL", left)
		}
		conn.setPartitioned(true)
		c.wantHeldUntil(lengthened.Until)
		_ = held.Release() // it has been lost
	})
}

// Renewals with a shorter TTL keep each of their own promises, and the TTL applies once the earlier promise has ended.
func TestShorterTTLTakesEffect(t *testing.T) {
	runRenewalCase(t, func(c *renewalCase) {
		const ttl = 3*time.Second + time.Microsecond // the node rounds it up
		var numWrites atomic.Int32
		c.beforeWrite(func(n int32) error { numWrites.Store(n); return nil })
		var last Info
		for range 10 {
			time.Sleep(2 * time.Second)
			last = c.must(c.renew(TTL(ttl)))
			if margin := last.Expires.Sub(last.Until); margin < time.Second-10*time.Millisecond {
				c.Errorf("the lease expires %v after its holder's end, want a second", margin)
			}
		}
		if got := numWrites.Load(); got != 11 {
			c.Errorf("ten renewals made %d writes, want 11", got)
		}
		c.wantHeldUntil(last.Until)
	})
}

func TestHalfDoneRenewalHasUnknownOutcome(t *testing.T) {
	runRenewalCase(t, func(c *renewalCase) {
		time.Sleep(8 * time.Second)
		c.beforeWrite(func(n int32) error {
			if n == 1 {
				return nil
			}
			return rpcerr.NotReady("the node is stopping")
		})
		if _, err := c.renew(TTL(5 * time.Second)); !errors.Is(err, client.ErrOutcomeUnknown) {
			c.Errorf("got %v, want an unknown outcome", err)
		}
	})
}
