package lease

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/memcluster"
)

func TestElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := memcluster.Start(t, 3)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		watcher := NewElection(connect(t, cluster).Client, "shop")
		seen := make(chan string, 10)
		go func() {
			defer close(seen)
			for leader, err := range watcher.Observe(ctx) {
				switch {
				case err != nil:
					seen <- err.Error()
				case leader == nil:
					seen <- "nobody"
				default:
					seen <- leader.Label
				}
			}
		}()
		expect := func(want string) {
			t.Helper()
			if got := <-seen; got != want {
				t.Fatalf("leader = %s, want %s", got, want)
			}
		}
		expect("nobody")
		var clients []*partitionableClient
		var elections []*Election
		for i := range 2 {
			clients = append(clients, connect(t, cluster))
			elections = append(elections, NewElection(clients[i].Client, "shop", Label(fmt.Sprint("n", i))))
		}
		if _, err := elections[0].Campaign(ctx); err != nil {
			t.Fatal(err)
		}
		expect("n0")
		time.Sleep(time.Minute) // renewals must not produce events
		won := make(chan *Held, 1)
		go func() {
			held, err := elections[1].Campaign(ctx)
			if err != nil {
				t.Error(err)
			}
			won <- held
		}()
		time.Sleep(time.Minute)
		if leader, err := watcher.Leader(ctx); err != nil || leader == nil || leader.Label != "n0" {
			t.Fatalf("leader = %+v, %v", leader, err)
		}
		clients[0].setPartitioned(true)
		held := <-won
		for got := range seen { // the observer may miss the brief period without a leader
			if got == "n1" {
				break
			}
			if got != "nobody" {
				t.Fatalf("unexpected leader %s", got)
			}
		}
		if err := elections[1].Resign(); err != nil || !errors.Is(context.Cause(held.Context()), ErrReleased) {
			t.Errorf("%v, %v", err, context.Cause(held.Context()))
		}
		expect("nobody")
		if err := errors.Join(elections[0].Resign(), elections[1].Resign()); err != nil {
			t.Error(err)
		}
		cancel()
		if got, more := <-seen; more {
			t.Errorf("after the end: %s", got)
		}
	})
}

// Lease operations reject an existing bucket that is not linearizable.
func TestNonLinearizableBucketIsRejected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := connect(t, memcluster.Start(t, 1))
		if _, err := Acquire(t.Context(), l.Client, "job",
			Bucket("default")); !errors.Is(err, client.ErrInvalidArgument) {
			t.Errorf("acquire: %v", err)
		}
		for _, err := range NewElection(l.Client, "job", Bucket("default")).Observe(t.Context()) {
			if !errors.Is(err, client.ErrInvalidArgument) && err != nil {
				t.Errorf("observe: %v", err)
			}
		}
		if _, err := l.Client.Put(t.Context(), "default", client.NewKey("item", ""),
			[]byte("not a lease")); err != nil {
			t.Fatal(err)
		}
		if i, err := Get(t.Context(), l.Client, "item", Bucket("default")); !errors.Is(err, client.ErrInvalidArgument) {
			t.Errorf("get: %v, %v", i, err)
		}
		if list, err := List(t.Context(), l.Client, Bucket("default")); !errors.Is(err, client.ErrInvalidArgument) {
			t.Errorf("list: %v, %v", list, err)
		}
		if list, err := List(t.Context(), l.Client); err != nil || len(list) > 0 {
			t.Errorf("List without a lease bucket = %v, %v", list, err)
		}
	})
}

func TestObserveReportsNoLeaderAfterFailedRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := connect(t, memcluster.Start(t, 3))
		l.setPartitioned(true)
		defer time.AfterFunc(time.Minute, func() { l.setPartitioned(false) }).Stop()
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		for leader, err := range NewElection(l.Client, "shop").Observe(ctx) {
			if leader != nil || err != nil {
				t.Errorf("got %v, %v, want no leader", leader, err)
			}
			return
		}
		t.Error("Observe did not report the initial state")
	})
}
