package scenario

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster/memnet"
	"github.com/starling-db/starling/test/contention"
)

const lanRoundTrip = 2 * time.Millisecond

// contend runs one client alone and then sixteen together, for the time that one needs for about
// 150 commits. It checks the throughput.
func (c *contentionCluster) contend(name string, transact func(client int) error) contention.Result {
	c.check(transact(0))
	alone := contention.Run(1, time.Nanosecond, transact)
	together := contention.Run(16, time.Duration(150/alone.Rate*float64(time.Second)), transact)
	c.Logf("%s: %.2f commits per second alone, %.2f together, by client %v, %d errors",
		name, alone.Rate, together.Rate, together.Commits, len(together.Errors))
	if together.Rate < alone.Rate/4 {
		c.Errorf("%s: sixteen clients commit less than a quarter as much as one", name)
	}
	return together
}

// checkFair checks that no call failed, and that each client got at least half of its share.
func (c *contentionCluster) checkFair(r contention.Result) {
	c.Helper()
	if len(r.Errors) > 0 {
		c.Errorf("%d calls failed, the first with: %v", len(r.Errors), r.Errors[0])
	}
	if slices.Min(r.Commits) < r.Total/len(r.Commits)/2 {
		c.Errorf("a client starved: the commits are %v", r.Commits)
	}
}

func TestContendingTransactionsTakeTurns(t *testing.T) {
	for _, api := range contention.APIs {
		t.Run(api.Name, func(t *testing.T) {
			withContentionCluster(t, lanRoundTrip, nil, func(c *contentionCluster) {
				for name, keys := range map[string]func(client int) []string{
					"2 items":     func(int) []string { return contention.Keys("few", 2) },
					"25 items":    func(int) []string { return contention.Keys("many", 25) },
					"overlapping": func(i int) []string { return []string{fmt.Sprint("own", i), "shared"} },
				} {
					c.checkFair(c.contend(name, func(i int) error {
						return api.Increment(c.endpoints[i%numNodes], c.Context(), keys(i))
					}))
				}
			})
		})
	}
}

// Across a slow link, sixteen turns take longer than a request may wait. Some requests must fail,
// but they must not use up turns that they have no time to finish.
func TestQueueLongerThanDeadline(t *testing.T) {
	withContentionCluster(t, 150*time.Millisecond, nil, func(c *contentionCluster) {
		for _, api := range contention.APIs {
			c.contend(api.Name, func(i int) error {
				return api.Increment(c.endpoints[i%numNodes], c.Context(), contention.Keys(api.Name, 2))
			})
		}
	})
}

// The distant client's snapshots are always stale, so it takes no locks, and the near client never
// meets a conflict.
func TestDistantClientDoesNotStarve(t *testing.T) {
	withContentionCluster(t, lanRoundTrip, nil, func(c *contentionCluster) {
		c.network.UpdateLink(clientHost(1), nodeHost(1), func(l *memnet.LinkState) { l.Delay = 100 * time.Millisecond })
		const duration = 12 * time.Second // long enough for the items' contention marks to need renewal
		update := func(node int, keys ...string) error {
			time.Sleep(40 * time.Millisecond)
			return c.endpoints[node].Update(c.Context(), keys)
		}
		alone := contention.Run(1, duration, func(int) error { return update(1, "x", "y") })
		r := contention.Run(2, duration, func(i int) error { return update(i, "a", "b") })
		if len(r.Errors) > 0 || r.Commits[1] < alone.Total/2 {
			c.Errorf("the distant client made %d commits, and %d alone; errors: %v", r.Commits[1], alone.Total, r.Errors)
		}
		item := contention.Items("a")[0]
		value := must(must(c.endpoints[2].Client.Get(c.Context(), item.Bucket, item.Key)).Value())
		if string(value) != fmt.Sprint(r.Total) {
			c.Errorf("the item is %s after %d increments", value, r.Total)
		}
	})
}

func TestUpdateWithoutCommitEndsItsTurn(t *testing.T) {
	withContentionCluster(t, lanRoundTrip, nil, func(c *contentionCluster) {
		items := contention.Items("a", "b")
		unknown := client.ItemRef{Bucket: "unknown", Key: items[0].Key}
		outcomes := []struct {
			actions []client.Action
			err     error
		}{
			{},
			{err: errors.New("declined")},
			{actions: []client.Action{items[0].Delete(client.IfAbsent())}},
			{actions: []client.Action{unknown.Delete()}},
			{actions: []client.Action{contention.Items("absent")[0].Check(client.IfPresent())}},
		}
		c.contend("some updates fail", func(i int) error {
			e := c.endpoints[i%numNodes]
			if i == 0 || i > len(outcomes) {
				return e.Update(c.Context(), []string{"a", "b"})
			}
			_, err := e.Client.Transactions().Update(c.Context(), items, func([]*client.Result) ([]client.Action, error) {
				return outcomes[i-1].actions, outcomes[i-1].err
			})
			return err
		})
	})
}

// Each node in turn, and so also the scheduler, is cut off while its transactions are queued.
func TestTurnsSurviveNodeFailure(t *testing.T) {
	withContentionCluster(t, 10*time.Millisecond, nil, func(c *contentionCluster) {
		write := func(node int) error { return c.endpoints[node%numNodes].Write(c.Context(), []string{"a", "b"}) }
		for victim := range numNodes {
			time.AfterFunc(time.Second, func() {
				for other := range numNodes {
					c.network.CutLink(nodeHost(victim), nodeHost(other))
					c.network.CutLink(nodeHost(other), nodeHost(victim))
				}
			})
			contention.Run(9, 2*time.Second, write)
			time.Sleep(10 * time.Second)
			c.checkFair(c.contend("two nodes", func(i int) error { return write(victim + 1 + i%2) }))
			c.network.Heal()
			time.Sleep(time.Minute)
		}
	})
}

func TestRepeatSucceedsWithoutTurn(t *testing.T) {
	withContentionCluster(t, lanRoundTrip, nil, func(c *contentionCluster) {
		tx := c.endpoints[0].Client.Transactions()
		items := contention.Items("a")
		actions := []client.Action{items[0].Add(1)}
		must(tx.WithToken("order").Write(c.Context(), actions))
		contention.Run(4, 100*time.Millisecond, func(int) error { return c.endpoints[0].Write(c.Context(), []string{"a"}) })
		must(tx.Update(c.Context(), items, func([]*client.Result) ([]client.Action, error) {
			_, err := tx.Write(c.Context(), actions, client.Timeout(time.Second))
			if !errors.Is(err, client.ErrTransactionConflict) || errors.Is(err, client.ErrOutcomeUnknown) {
				c.Errorf("a new transaction during another's turn: got %v, want a conflict", err)
			}
			commit, err := tx.WithToken("order").Write(c.Context(), actions, client.Timeout(time.Second))
			if err != nil || !commit.Repeated {
				c.Errorf("a repeated transaction: got %v, %v", commit, err)
			}
			return nil, nil
		}))
	})
}

// A retry that is sent just before the deadline would turn a definite conflict into an unknown outcome.
func TestConflictStaysDefiniteAtDeadline(t *testing.T) {
	withContentionCluster(t, 10*time.Millisecond, nil, func(c *contentionCluster) {
		tx := c.endpoints[0].Client.Transactions()
		items := contention.Items("a")
		contention.Run(4, time.Second, func(int) error { return c.endpoints[0].Write(c.Context(), []string{"a"}) })
		must(tx.Update(c.Context(), items, func([]*client.Result) ([]client.Action, error) {
			for timeout := 100 * time.Millisecond; timeout < 200*time.Millisecond; timeout += 7 * time.Millisecond {
				_, err := tx.Write(c.Context(), []client.Action{items[0].Add(1)}, client.Timeout(timeout))
				if !errors.Is(err, client.ErrTransactionConflict) || errors.Is(err, client.ErrOutcomeUnknown) {
					c.Errorf("with a timeout of %v: got %v, want a conflict", timeout, err)
				}
			}
			return nil, nil
		}))
	})
}
