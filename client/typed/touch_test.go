package typed_test

import (
	"testing"
	"time"

	"github.com/starling-db/starling/client/clienttest"
	"github.com/starling-db/starling/client/typed"
)

func TestTouchAndPersist(t *testing.T) {
	sum := func(a, b int) (int, error) { return a + b, nil }
	c := clienttest.Start(t, clienttest.Options{Nodes: 1}).Client()
	table := typed.Table[int]{Client: c, Bucket: "default", Merge: sum}
	for _, sibling := range []int{3, 4} {
		if _, err := table.Put(t.Context(), "k", sibling); err != nil {
			t.Fatal(err)
		}
	}
	if u, err := table.Touch(t.Context(), "k", time.Hour); err != nil || u.Value != 7 || u.Written.Expires.IsZero() {
		t.Errorf("Touch: %+v, %v", u, err)
	}
	if u, err := table.Persist(t.Context(), "k"); err != nil || u.Value != 7 || !u.Written.Expires.IsZero() {
		t.Errorf("Persist: %+v, %v", u, err)
	}
}
