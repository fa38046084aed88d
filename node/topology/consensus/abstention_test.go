package consensus

import "testing"

// mapMetaStore is an in-memory metadata store.
type mapMetaStore map[string][]byte

func (b mapMetaStore) SetMeta(name string, value []byte) error { b[name] = value; return nil }
func (b mapMetaStore) Meta(name string) ([]byte, error)        { return b[name], nil }

// TestAbstention checks when a node that may have lost its Paxos promises can vote again. First, a
// majority of nodes must report their epoch numbers. Then two epochs beyond the highest reported
// one must be committed.
func TestAbstention(t *testing.T) {
	disk := mapMetaStore{}
	var a abstention
	restart := func() {
		t.Helper()
		a = abstention{}
		if err := a.load(disk); err != nil {
			t.Fatal(err)
		}
	}
	highest, known := uint64(0), false
	highestReported := func() (uint64, bool) { return highest, known }
	want := func(what string, epoch uint64, abstains bool) {
		t.Helper()
		if got := a.activeAt(disk, epoch, highestReported); got != abstains {
			t.Errorf("%s: abstains %v at epoch %d", what, got, epoch)
		}
	}
	restart()
	want("at first", 3, false)
	if err := a.begin(disk); err != nil {
		t.Fatal(err)
	}
	want("no epoch reports", 9, true)
	restart()
	want("no epoch reports, after a restart", 9, true)
	highest, known = 4, true
	want("a majority has reported", 3, true)
	known, highest = false, 0
	restart()
	want("one more epoch committed", 5, true)
	want("two more epochs committed", 6, false)
	disk[abstainMetaKey] = []byte("short")
	if err := (&abstention{}).load(disk); err == nil {
		t.Error("load accepted a corrupt record")
	}
}
