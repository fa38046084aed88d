package client_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/memcluster"
)

// openArchivingClient starts a single node with archiving enabled and returns a client for it.
func openArchivingClient(t *testing.T, configure func(*config.Config)) *client.Client {
	t.Helper()
	c := openClient(t, memcluster.StartWith(t, configure, "default"))
	if err := c.SetArchiving(t.Context(), true); err != nil {
		t.Fatal(err)
	}
	time.Sleep(2 * time.Second)
	return c
}

// watchStream is a watch from which the test pulls one batch of changes at a time.
type watchStream struct {
	t    *testing.T
	next func() (client.Changes, error, bool)
}

func startWatch(t *testing.T, c *client.Client, o client.WatchOptions) *watchStream {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	next, stop := iter.Pull2(c.Watch(ctx, bucket, o))
	t.Cleanup(func() { cancel(); stop() })
	s := &watchStream{t, next}
	if first := s.nextChanges(); len(first.Events) > 0 || first.Until.IsZero() {
		t.Errorf("first batch is %+v, want a position and no events", first)
	}
	return s
}

func (s *watchStream) nextChanges() client.Changes {
	s.t.Helper()
	changes, err, ok := s.next()
	if err != nil || !ok {
		s.t.Fatalf("the stream ends: %v", err)
	}
	return changes
}

// consumeUntil consumes changes until the stream has passed at, and returns the number of events for each
// "key=value".
func (s *watchStream) consumeUntil(at time.Time) map[string]int {
	s.t.Helper()
	values := map[string]int{}
	for {
		changes := s.nextChanges()
		for _, e := range changes.Events {
			value, err := e.Value()
			if err != nil {
				s.t.Errorf("%v: %v", e.Key, err)
			}
			values[string(e.Key.Partition)+"="+string(value)]++
		}
		if changes.Until.After(at) {
			return values
		}
	}
}

// overflowWatchBuffers writes far more data than can be buffered between a node and a stalled watcher.
func overflowWatchBuffers(t *testing.T, c *client.Client) {
	t.Helper()
	value := make([]byte, 100<<10)
	for i := range 400 {
		if _, err := c.Set(t.Context(), bucket, client.NewKey(fmt.Sprint(i), ""), value); err != nil {
			t.Fatal(err)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// TestSlowWatcher checks that a watch survives a consumer that stalls for longer than the hour for
// which nodes retain changes. The older changes are read from the archive.
func TestSlowWatcher(t *testing.T) {
	configure := withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		c := openArchivingClient(t, configure)
		slow := startWatch(t, c, client.WatchOptions{})
		overflowWatchBuffers(t, c)
		time.Sleep(2 * time.Hour)
		if got := slow.consumeUntil(time.Now().Add(-time.Minute)); len(got) != 400 {
			t.Errorf("%d of 400 items", len(got))
		}
	})
}

// TestStalledWatchExpires checks that a consumer that stalls for a day gets ErrWatchTooOld.
func TestStalledWatchExpires(t *testing.T) {
	long.Test(t)
	configure := withArchive(t)
	synctest.Test(t, func(t *testing.T) {
		c := openArchivingClient(t, configure)
		slow := startWatch(t, c, client.WatchOptions{})
		overflowWatchBuffers(t, c)
		time.Sleep(25 * time.Hour)
		for {
			_, err, ok := slow.next()
			if errors.Is(err, client.ErrWatchTooOld) {
				return
			}
			if err != nil || !ok {
				t.Fatalf("after a day: %v", err)
			}
		}
	})
}
