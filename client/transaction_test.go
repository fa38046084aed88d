package client_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/transaction"
	"github.com/starling-db/starling/test/memcluster"
)

// bankFixture is a test cluster with two linearizable buckets of account balances. It can stall a
// transaction coordinator after a given protocol step.
type bankFixture struct {
	dataTypeFixture
	tx         client.Transactions
	stallAfter atomic.Pointer[transaction.ProtocolStep]
}

// stallDuration exceeds the deadline of an attempt and the interval of lock recovery.
const stallDuration = 20 * time.Second

var (
	alice = client.ItemRef{Bucket: "checking", Key: client.NewKey("alice", "")}
	bob   = client.ItemRef{Bucket: "savings", Key: client.NewKey("bob", "")}
)

func (l *bankFixture) AfterStep(s transaction.ProtocolStep) {
	if at := l.stallAfter.Load(); at != nil && *at == s && l.stallAfter.CompareAndSwap(at, nil) {
		time.Sleep(stallDuration)
	}
}

func withBank(t *testing.T, nodes int, test func(l *bankFixture)) {
	synctest.Test(t, func(t *testing.T) {
		l := &bankFixture{dataTypeFixture: dataTypeFixture{T: t}}
		l.cluster = memcluster.StartWithOptions(t, func(o *node.Options) { o.TransactionObserver = l },
			slices.Repeat([]string{"default"}, nodes)...)
		var err error
		l.c, err = client.Open(t.Context(), l.cluster.Addrs(), client.DialWith(l.cluster.Dial))
		l.must(nil, err)
		defer l.c.Close()
		l.createBucket(alice.Bucket, client.ConflictLinearizable)
		l.createBucket(bob.Bucket, client.ConflictLinearizable)
		l.tx = l.c.Transactions()
		l.must(l.c.Put(t.Context(), alice.Bucket, alice.Key, []byte("100")))
		test(l)
	})
}

func transferActions(n int64) []client.Action {
	return []client.Action{bob.Add(n), alice.Add(-n, client.IfAtLeast(n))}
}

func textOf(r *client.Result) string {
	value, _ := r.Value()
	return string(value)
}

// checkBalances checks the balances with a snapshot. An absent item has the value "".
func (l *bankFixture) checkBalances(a, b string) {
	l.Helper()
	got, err := l.tx.Get(l.Context(), []client.ItemRef{alice, bob})
	l.must(nil, err)
	if textOf(got[0]) != a || textOf(got[1]) != b {
		l.Errorf("balances are %q and %q, want %q and %q", textOf(got[0]), textOf(got[1]), a, b)
	}
}

// startStalledWrite starts a transaction that stalls after a step. The returned function waits for
// its result.
func (l *bankFixture) startStalledWrite(at transaction.ProtocolStep, actions []client.Action) (wait func() error) {
	l.stallAfter.Store(&at)
	result := make(chan error, 1)
	go func() {
		_, err := l.tx.Write(l.Context(), actions, client.Timeout(time.Minute))
		result <- err
	}()
	for l.stallAfter.Load() != nil && len(result) == 0 {
		time.Sleep(time.Millisecond)
	}
	return func() error { return <-result }
}

func TestTransactionIsAtomic(t *testing.T) {
	withBank(t, 3, func(l *bankFixture) {
		absent, err := l.c.Get(l.Context(), bob.Bucket, bob.Key)
		l.must(nil, err)
		_, err = l.tx.Write(l.Context(), transferActions(101))
		if at, ok := client.FailedAction(err); !errors.Is(err, client.ErrPrecondition) || !ok || at != 1 {
			l.Errorf("overdraft: got %v at action %d", err, at)
		}
		l.checkBalances("100", "")
		// The aborted transaction locked bob, which must not invalidate the context read before it.
		l.must(l.tx.Write(l.Context(), []client.Action{bob.Put([]byte("1"), client.WithContext(absent.Context))}))
		l.must(l.tx.Write(l.Context(), transferActions(30)))
		l.checkBalances("70", "31")
		l.must(l.tx.Write(l.Context(), []client.Action{alice.Touch(client.TTL(time.Second)), bob.Delete(client.WithFence(7))}))
		l.checkBalances("70", "")
		time.Sleep(2 * time.Second)
		l.checkBalances("", "")
		if _, err := l.tx.Write(l.Context(), []client.Action{bob.Add(1, client.WithFence(6))}); !errors.Is(err, client.ErrStaleToken) {
			l.Errorf("stale fencing token: got %v", err)
		}
	})
}

func TestTransactionIdempotency(t *testing.T) {
	withBank(t, 3, func(l *bankFixture) {
		order := l.tx.WithToken("order-1")
		for _, want := range []bool{false, true} {
			if got, err := order.Committed(l.Context()); got != want || err != nil {
				l.Errorf("Committed = %t, %v; want %t", got, err, want)
			}
			if got, err := order.Write(l.Context(), transferActions(60)); err != nil || got.Repeated != want {
				l.Errorf("Write = %v, %v; want Repeated %t", got, err, want)
			}
		}
		if _, err := order.Write(l.Context(), transferActions(1)); !errors.Is(err, client.ErrIdempotencyMismatch) {
			l.Errorf("reused token: got %v", err)
		}
		l.checkBalances("40", "60")

		// A retry with a rejected request ID is rejected again, but the idempotency token can be
		// reused with a new ID.
		id, err := l.c.NewRequestID()
		l.must(nil, err)
		order = l.tx.WithToken("order-2")
		for range 2 {
			if _, err := order.Write(l.Context(), transferActions(50),
				client.WithRequestID(id)); !errors.Is(err, client.ErrPrecondition) {
				l.Errorf("got %v, want a rejection", err)
			}
			l.must(l.c.Add(l.Context(), alice.Bucket, alice.Key, 10))
		}
		l.must(order.Write(l.Context(), transferActions(50)))
		l.checkBalances("10", "110")
	})
}

func TestTransactionRejectsBadInput(t *testing.T) {
	withBank(t, 1, func(l *bankFixture) {
		var many []client.Action
		for i := range 101 {
			many = append(many, client.ItemRef{Bucket: bob.Bucket, Key: client.NewKey(strconv.Itoa(i), "")}.Add(1))
		}
		l.must(l.tx.Write(l.Context(), many[:100]))
		in := func(bucket string) client.Action { return client.ItemRef{Bucket: bucket, Key: bob.Key}.Delete() }
		for want, actions := range map[string][]client.Action{
			"at least one action":                        nil,
			"1 to 100 actions, got 101":                  many,
			"actions[1]: the item occurs more than once": {alice.Delete(), alice.Add(1)},
			"is not linearizable":                        {alice.Delete(), in("")},
			"does not exist":                             {alice.Delete(), in("missing")},
			"is internal":                                {in("_transactions")},
			"must have a condition":                      {alice.Delete(), bob.Check()},
			"unsupported option":                         {alice.Delete(client.TTL(time.Hour))},
			"too large":                                  {alice.Put(make([]byte, 4<<20))},
		} {
			if _, err := l.tx.Write(l.Context(), actions); err == nil || !strings.Contains(err.Error(), want) {
				l.Errorf("got %v, want %q", err, want)
			}
		}
		if err := l.c.DropBucket(l.Context(), "_transactions"); !errors.Is(err, client.ErrInvalidArgument) {
			l.Errorf("dropping the records: got %v", err)
		}
		l.checkBalances("100", "")
	})
}

// Reads of locked items return the committed values without waiting for a stalled transaction. The
// single-node case covers client-coordinated reads that have no digests to compare.
func TestReadsDoNotWaitForStalledCoordinator(t *testing.T) {
	for step, want := range map[transaction.ProtocolStep][2]string{
		transaction.StepAllLocked: {"100", ""}, transaction.StepCommitted: {"90", "10"},
	} {
		for _, nodes := range []int{1, 3} {
			withBank(t, nodes, func(l *bankFixture) {
				wait, start := l.startStalledWrite(step, transferActions(10)), time.Now()
				single, err := l.c.Get(l.Context(), alice.Bucket, alice.Key)
				l.must(nil, err)
				got := [2]string{textOf(single)}
				for page, err := range l.c.Scan(l.Context(), bob.Bucket, client.ScanOptions{}) {
					l.must(nil, err)
					for _, item := range page.Items {
						got[1] += string(item.Versions[0].Value)
					}
				}
				if got != want || time.Since(start) > time.Second {
					l.Errorf("%s, %d nodes: read %q after %v, want %q", step, nodes, got, time.Since(start), want)
				}
				l.must(nil, wait())
				l.checkBalances("90", "10")
			})
		}
	}
}

func TestWriteAbortsOverdueTransaction(t *testing.T) {
	withBank(t, 5, func(l *bankFixture) {
		wait := l.startStalledWrite(transaction.StepAllLocked, transferActions(10))
		_, err := l.c.Put(l.Context(), bob.Bucket, bob.Key, []byte("7"), client.Timeout(time.Second))
		if !errors.Is(err, client.ErrTransactionConflict) || errors.Is(err, client.ErrOutcomeUnknown) {
			l.Errorf("write to a locked item: got %v", err)
		}
		l.must(l.c.Put(l.Context(), alice.Bucket, alice.Key, []byte("5"), client.Timeout(4*time.Second)))
		if err := wait(); !errors.Is(err, client.ErrPrecondition) {
			l.Errorf("the resumed transaction returned %v, want a rejection", err)
		}
		l.checkBalances("5", "")
	})
}

// Lock recovery applies a committed transaction's writes while its coordinator is stalled. The test
// reads at R=1, which ignores locks and so sees the new value only after recovery.
func TestRecoveryAppliesLocks(t *testing.T) {
	withBank(t, 3, func(l *bankFixture) {
		wait := l.startStalledWrite(transaction.StepCommitted, transferActions(10))
		l.must(nil, l.c.DropBucket(l.Context(), bob.Bucket))
		for _, want := range []string{"100", "90"} {
			got, err := l.c.Get(l.Context(), alice.Bucket, alice.Key, client.R(client.One))
			if err != nil || textOf(got) != want {
				l.Errorf("got %v, %v; want %s", got, err, want)
			}
			time.Sleep(9 * time.Second)
		}
		l.must(nil, wait())
	})
}

func TestTransactionUpdate(t *testing.T) {
	withBank(t, 5, func(l *bankFixture) {
		errEmpty := errors.New("insufficient funds")
		move := func(tx client.Transactions) error {
			_, err := tx.Update(context.Background(), []client.ItemRef{alice, bob}, func(r []*client.Result) ([]client.Action, error) {
				a, _ := strconv.Atoi(textOf(r[0]))
				b, _ := strconv.Atoi(textOf(r[1]))
				if a < 10 {
					return nil, errEmpty
				}
				return []client.Action{alice.Put(fmt.Append(nil, a-10)), bob.Put(fmt.Append(nil, b+10))}, nil
			}, client.Timeout(30*time.Second))
			return err
		}
		var movers sync.WaitGroup
		for i := range 10 {
			movers.Go(func() {
				if err := move(l.tx.WithToken(strconv.Itoa(i))); err != nil {
					l.Error(err)
				}
			})
		}
		movers.Wait()
		l.must(nil, move(l.tx.WithToken("3")))
		if err := move(l.tx); !errors.Is(err, errEmpty) {
			l.Errorf("got %v, want the function's error", err)
		}
		l.checkBalances("0", "100")
	})
}
