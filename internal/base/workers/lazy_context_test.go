package workers

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

type testContextKey struct{}

// TestLazyContext compares a LazyContext with context.WithDeadline, varying when Done is first called.
func TestLazyContext(t *testing.T) {
	for _, c := range []struct {
		name                           string
		parent, due                    time.Duration // timeouts; 0 means the parent has no deadline
		cancelParentAfter, cancelAfter time.Duration // when to cancel the parent and the context; 0 means never
	}{
		{name: "due", due: time.Second},
		{name: "the parent is due first", parent: time.Second, due: time.Minute},
		{name: "the parent ends", due: time.Second, cancelParentAfter: 300 * time.Millisecond},
		{name: "ended", due: time.Second, cancelAfter: 300 * time.Millisecond},
		{name: "due at once", due: -time.Second},
	} {
		for _, doneDelay := range []time.Duration{0, 200 * time.Millisecond, 2 * time.Second} {
			t.Run(c.name+" "+doneDelay.String(), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					parent, cancelParent := context.WithCancel(context.WithValue(t.Context(), testContextKey{}, "v"))
					defer cancelParent()
					if c.parent > 0 {
						var cancel context.CancelFunc
						parent, cancel = context.WithTimeout(parent, c.parent)
						defer cancel()
					}
					due := time.Now().Add(c.due)
					want, cancelWant := context.WithDeadline(parent, due)
					defer cancelWant()
					got := NewLazyContext(parent, due)
					defer got.Cancel()
					if c.cancelParentAfter > 0 {
						time.AfterFunc(c.cancelParentAfter, cancelParent)
					}
					if c.cancelAfter > 0 {
						time.AfterFunc(c.cancelAfter, func() { cancelWant(); got.Cancel() })
					}
					checkSameState := func() {
						t.Helper()
						synctest.Wait()
						if !errors.Is(got.Err(), want.Err()) || got.Err() == nil != (want.Err() == nil) || got.Value(testContextKey{}) != "v" {
							t.Errorf("ended with %v, want %v; value %v", got.Err(), want.Err(), got.Value(testContextKey{}))
						}
						if a, _ := got.Deadline(); !a.Equal(mustDeadline(want.Deadline())) {
							t.Errorf("wrong deadline: %v", a)
						}
					}
					checkSameState()
					time.Sleep(doneDelay)
					checkSameState()
					child, cancel := context.WithCancel(got) // calls got.Done
					defer cancel()
					<-child.Done()
					<-got.Done()
					checkSameState()
					if child.Err() != got.Err() {
						t.Errorf("the child context ended with %v", child.Err())
					}
				})
			})
		}
	}
}

func mustDeadline(t time.Time, ok bool) time.Time {
	if !ok {
		panic("no deadline")
	}
	return t
}

func TestAwait(t *testing.T) {
	failed := errors.New("no luck")
	got, err := Await(func(done func(int, error)) { done(7, failed) })
	if got != 7 || err != failed {
		t.Errorf("at once: %d, %v", got, err)
	}
	got, err = Await(func(done func(int, error)) { go done(8, nil) })
	if got != 8 || err != nil {
		t.Errorf("later: %d, %v", got, err)
	}
}
