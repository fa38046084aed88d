package kubernetes_test

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/long"
)

// upgrade scales as a release does: nodes leave before their pods go, and join when these are there. interrupted has the Job that moves data be killed
// as soon as the move has begun; then Kubernetes starts it again.
func (s *set) upgrade(replicas int, interrupted bool) {
	s.t.Helper()
	want := fmt.Sprintf("%s=%d", s.spec.Name, replicas)
	hook := func(moves bool, args ...string) {
		s.t.Helper()
		if moves && interrupted {
			job := s.command(args...)
			if err := job.Start(); err != nil {
				s.t.Fatal(err)
			}
			for end := time.Now().Add(time.Minute); !strings.Contains(job.ReadLog(), "The rebalance started"); time.Sleep(10 * time.Millisecond) {
				if time.Now().After(end) || !job.Running() {
					s.t.Fatalf("%s has not begun to move anything:\n%s", job.Name, job.Tail(20))
				}
			}
			job.Kill()
		}
		s.run(s.command(args...))
	}
	shrinks := replicas < len(s.pods)
	hook(shrinks, "cluster", "scale", want, "--leave-only")
	s.scale(replicas)
	hook(!shrinks, "cluster", "scale", want)
	s.awaitReady()
}

// TestScaling scales the set up, down and up again, and updates it, while clients write. Pods that come back find the volumes of nodes that have left.
func TestScaling(t *testing.T) {
	long.Test(t)
	s := newSet(t)
	s.scale(int(*s.spec.Spec.Replicas))
	s.awaitReady()
	counting := s.count()
	s.upgrade(6, false)
	s.upgrade(3, true)
	s.upgrade(6, true)
	s.update()
	s.scale(5) // past the Jobs: a member is down, and is as good as before when it is back
	s.scale(6)
	s.awaitReady()
	counting.check()
}

// counters are items that clients count up, each of them one of its own.
type counters struct {
	t       *testing.T
	c       *client.Client
	stop    context.CancelFunc
	writing sync.WaitGroup
	acked   [60]int
	failed  [60]int
}

const counts = "counts"

func (s *set) count() *counters {
	s.t.Helper()
	c, err := client.Open(s.t.Context(), s.addrs())
	if err == nil {
		_, _, err = c.CreateBucket(s.t.Context(), client.Bucket{Name: counts, Conflict: client.ConflictLWW})
	}
	if err != nil {
		s.t.Fatal(err)
	}
	ctx, stop := context.WithCancel(context.Background())
	w := &counters{t: s.t, c: c, stop: stop}
	s.t.Cleanup(w.end)
	for i := range w.acked {
		w.writing.Go(func() {
			for n := 1; ctx.Err() == nil; n++ {
				if _, err := c.Put(ctx, counts, client.NewKey(strconv.Itoa(i), ""), []byte(strconv.Itoa(n)), client.Timeout(5*time.Second)); err == nil {
					w.acked[i] = n
				} else {
					w.failed[i]++
				}
				time.Sleep(500 * time.Millisecond) // so that the test leaves the machine some room
			}
		})
	}
	return w
}

func (w *counters) end() {
	w.stop()
	w.writing.Wait()
	_ = w.c.Close() // it always succeeds
}

// check ends the writers, and looks whether each counter has at least the last count that was acknowledged.
func (w *counters) check() {
	w.t.Helper()
	w.stop()
	w.writing.Wait()
	acked, failed := 0, 0
	for i, want := range w.acked {
		acked, failed = acked+want, failed+w.failed[i]
		got, err := w.c.Get(w.t.Context(), counts, client.NewKey(strconv.Itoa(i), ""), client.Timeout(time.Minute))
		if err != nil {
			w.t.Errorf("counter %d: %v", i, err)
			continue
		}
		value, err := got.Value()
		if n, _ := strconv.Atoi(string(value)); err != nil || n < want {
			w.t.Errorf("counter %d is %q, %v, and %d was acknowledged", i, value, err, want)
		}
	}
	if w.t.Logf("%d writes, %d failed", acked, failed); acked < len(w.acked)*10 || failed > acked/10 {
		w.t.Error("too few writes have succeeded")
	}
}
