package task

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func newRegistry(t *testing.T) *Registry {
	t.Helper()
	r := New("n1", time.Now)
	t.Cleanup(r.Close)
	return r
}

func mustStartTask(t *testing.T, r *Registry, run func(context.Context, *Progress) error) Task {
	t.Helper()
	got, err := r.Start("repair", []Argument{{"bucket", "b"}}, run)
	if err != nil {
		t.Fatal(err)
	}
	return got
}

func waitUntilFinished(t *testing.T, r *Registry, id string) Task {
	t.Helper()
	for known := uint64(0); ; {
		got, err := r.Wait(t.Context(), id, known)
		if err != nil {
			t.Fatal(err)
		}
		if got.State != Running {
			return got
		}
		known = got.Version
	}
}

// blockUntilCanceled is a task function that blocks until it is canceled.
func blockUntilCanceled(ctx context.Context, _ *Progress) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestLifecycle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		r := newRegistry(t)
		step := make(chan struct{})
		first := mustStartTask(t, r, func(_ context.Context, p *Progress) error {
			p.SetTotal("pairs", 2)
			<-step
			p.Add(Counter{Name: "pairs", Done: 1}, Counter{Name: "items", Done: 7})
			p.AddPart(PartResult{Nodes: []string{"n1", "n2"}, Counters: []Counter{{Name: "items", Done: 7}}})
			<-step
			p.Add(Counter{Name: "pairs", Done: 1})
			p.AddPart(PartResult{Nodes: []string{"n1", "n3"}, Error: "away"})
			time.Sleep(time.Minute)
			return errors.New("1 of 2 failed")
		})
		if first.State != Running || first.Kind != "repair" || !first.Started.Equal(began) || !slices.Equal(first.Arguments, []Argument{{"bucket", "b"}}) {
			t.Errorf("at first: %+v", first)
		}
		if node, ok := NodeNameFromID(first.ID); node != "n1" || !ok {
			t.Errorf("ID %q has node name %q", first.ID, node)
		}
		synctest.Wait()
		before, _ := r.Get(first.ID)
		step <- struct{}{}
		after, err := r.Wait(t.Context(), first.ID, before.Version)
		if err != nil || after.Version == before.Version {
			t.Errorf("no change was seen: %+v, %v", after, err)
		}
		synctest.Wait()
		after, _ = r.Get(first.ID)
		if want := []Counter{{"pairs", 1, 2}, {"items", 7, 0}}; !slices.Equal(after.Counters, want) || len(after.Parts) != 1 {
			t.Errorf("in between: %+v", after)
		}
		step <- struct{}{}
		last := waitUntilFinished(t, r, first.ID)
		if last.State != Failed || last.Error != "1 of 2 failed" || last.Ended.Sub(began) != time.Minute || last.Parts[1].Error != "away" {
			t.Errorf("at the end: %+v", last)
		}
		if len(after.Parts) != 1 || after.State != Running {
			t.Error("a copy changed with the task")
		}
		if got := waitUntilFinished(t, r, mustStartTask(t, r, func(context.Context, *Progress) error {
			return nil
		}).ID); got.State != Done || got.Error != "" {
			t.Errorf("nothing failed: %+v", got)
		}
	})
}

func TestWaitTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRegistry(t)
		running := mustStartTask(t, r, blockUntilCanceled)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		began := time.Now()
		if got, err := r.Wait(ctx, running.ID, running.Version); err != nil || got.Version != running.Version || time.Since(began) != time.Minute {
			t.Errorf("%+v, %v after %v", got, err, time.Since(began))
		}
		for _, id := range []string{"", "n1", "n1:", "n1:nothing", running.ID + "x"} {
			_, waited := r.Wait(t.Context(), id, 0)
			_, got := r.Get(id)
			_, cancelled := r.Cancel(id)
			if !errors.Is(waited, ErrNotFound) || !errors.Is(got, ErrNotFound) || !errors.Is(cancelled, ErrNotFound) {
				t.Errorf("%q: %v, %v, %v", id, waited, got, cancelled)
			}
		}
	})
}

func TestCancel(t *testing.T) {
	r := newRegistry(t)
	one, two := mustStartTask(t, r, blockUntilCanceled), mustStartTask(t, r, blockUntilCanceled)
	for range maxRunning - 2 {
		mustStartTask(t, r, blockUntilCanceled)
	}
	if one.ID == two.ID {
		t.Fatalf("two tasks are called %s", one.ID)
	}
	if _, err := r.Start("repair", nil, blockUntilCanceled); !errors.Is(err, ErrTooManyRunning) {
		t.Errorf("one too many: %v", err)
	}
	if _, err := r.Cancel(one.ID); err != nil {
		t.Fatal(err)
	}
	if got := waitUntilFinished(t, r, one.ID); got.State != Cancelled || got.Error != "" {
		t.Errorf("after cancel: %+v", got)
	}
	if got, _ := r.Get(two.ID); got.State != Running {
		t.Errorf("the other: %+v", got)
	}
	// Canceling a finished task leaves it in state Done.
	done := waitUntilFinished(t, r, mustStartTask(t, r, func(context.Context, *Progress) error { return nil }).ID)
	if got, err := r.Cancel(done.ID); err != nil || got.State != Done {
		t.Errorf("cancel after the end: %+v, %v", got, err)
	}
	r.Close()
	if got, err := r.Get(two.ID); err != nil || got.State != Cancelled {
		t.Errorf("after Close: %+v, %v", got, err)
	}
	if _, err := r.Start("repair", nil, blockUntilCanceled); !errors.Is(err, ErrClosed) {
		t.Errorf("after Close: %v", err)
	}
}

// The registry keeps a bounded number of finished tasks, and never evicts a running task, however
// old.
func TestRegistryRetentionLimits(t *testing.T) {
	r := newRegistry(t)
	old := mustStartTask(t, r, blockUntilCanceled)
	var ids []string
	for range maxFinishedTasks + 5 {
		got := waitUntilFinished(t, r, mustStartTask(t, r, func(_ context.Context, p *Progress) error {
			p.AddPart(PartResult{Nodes: []string{"n2"}})
			return nil
		}).ID)
		ids = append(ids, got.ID)
	}
	var listed []string
	for _, got := range r.List() {
		listed = append(listed, got.ID)
	}
	want := append(slices.Clone(ids[5:]), old.ID)
	slices.Reverse(want[:maxFinishedTasks])
	if !slices.Equal(listed, want) {
		t.Errorf("listed %v, want %v", listed, want)
	}
	large := waitUntilFinished(t, r, mustStartTask(t, r, func(_ context.Context, p *Progress) error {
		for range maxPartResults + 3 {
			p.AddPart(PartResult{})
		}
		return nil
	}).ID)
	if len(large.Parts) != maxPartResults || large.PartsOmitted != 3 {
		t.Errorf("%d parts, %d left out", len(large.Parts), large.PartsOmitted)
	}
	if !slices.IsSorted(ids) {
		t.Errorf("IDs are not increasing: %v", ids)
	}
}

// IDs stay unique if the clock moves backward.
func TestIDsAreUnique(t *testing.T) {
	now := time.UnixMilli(1_700_000_000_000)
	r := New("n1", func() time.Time { return now })
	defer r.Close()
	seen := map[string]bool{}
	for range 5 {
		id := waitUntilFinished(t, r, mustStartTask(t, r, func(context.Context, *Progress) error { return nil }).ID).ID
		if seen[id] || !strings.HasPrefix(id, "n1:") {
			t.Errorf("id %s", id)
		}
		seen[id] = true
		now = now.Add(-time.Hour)
	}
	for id, want := range map[string]bool{"n1:7": true, "n1": false, ":7": false, "n1:": false, "": false} {
		if _, ok := NodeNameFromID(id); ok != want {
			t.Errorf("%q is an id: %v", id, ok)
		}
	}
}

func TestStateString(t *testing.T) {
	if got := State(9).String() + Cancelled.String(); got != "unknowncancelled" {
		t.Error(got)
	}
}
