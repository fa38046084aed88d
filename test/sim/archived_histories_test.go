package sim

import (
	"errors"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/test/long"
)

// overwriteAll gives every item a new value through one node.
func (s *shareScenario) overwriteAll(node int, value string) {
	for key := range s.want {
		_, err := client.Through(s.c.members[node].conn).Set(s.Context(), "source", client.NewKey(key, ""), []byte(value))
		s.must(err)
		s.want[key] = []byte(value)
	}
}

// checkValues requires each item to have the given value and no sibling.
func (s *shareScenario) checkValues(bucket, want string) {
	for key := range s.want {
		item, err := s.db.Get(s.Context(), bucket, client.NewKey(key, ""))
		s.must(err)
		if len(item.Versions) != 1 || string(item.Versions[0].Value) != want {
			s.Errorf("%s/%s has %d versions, want only %q", bucket, key, len(item.Versions), want)
		}
	}
}

// Only the second of three versions records that the first was replaced, because its causal history is
// purged before the third is written. Neither a restore nor an undo may bring the first version back.
func TestArchiveAfterHistoriesArePurged(t *testing.T) {
	long.Test(t)
	withShareScenario(t, "Siblings", 3, 40, func(s *shareScenario) {
		for range 20 { // only large histories enter the purge queue
			s.overwriteAll(1, "second")
		}
		s.await("the histories are purged", 10*time.Minute, func() error {
			for node := range numShareNodes {
				if s.store(node).Purger().Backlog().OldestDue != 0 {
					return errors.New("a purge queue has entries")
				}
			}
			return nil
		})
		s.overwriteAll(2, "third")
		s.at = time.Now().Truncate(time.Second).Add(time.Second)
		time.Sleep(2 * time.Second)
		s.overwriteAll(2, "mistake")
		time.Sleep(10 * time.Second)

		task, err := s.db.StartUndo(s.Context(),
			client.UndoRequest{Bucket: "source", From: s.at, To: s.at.Add(4 * time.Second), Apply: true})
		s.must(err)
		_, err = s.db.WaitTask(s.Context(), task.ID, nil)
		s.must(err)
		s.checkValues("source", "third")

		s.startRestore(false)
		s.awaitOpen()
		time.Sleep(3 * time.Second) // all nodes learn that the bucket is open
		s.checkValues("copy", "third")
	})
}
