package storage

import (
	"math/rand/v2"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// filledDirectory is a closed one with an item, an identity of a cluster, and a file of somebody else.
func filledDirectory(t *testing.T, fs vfs.FS) NodeID {
	t.Helper()
	s := open(t, fs)
	s.put(t, key("cart", "1"), s.write("book"))
	must(t, s.BindToCluster(node(8), "shop"))
	id := s.Identity().NodeID
	mustClose(t, s)
	f, err := fs.Create("/data/node/audit.log", vfs.WriteCategoryUnspecified)
	must(t, err)
	must(t, f.Sync())
	must(t, f.Close())
	must(t, syncDir(fs, "/data/node"))
	return id
}

// A crash at any step leaves the whole data of the old node, or an empty directory for a new one.
func TestEmptyCrashes(t *testing.T) {
	mem := vfs.NewCrashableMem()
	id := filledDirectory(t, mem)
	var mu sync.Mutex
	var left []*vfs.MemFS
	crash := func(percent int) {
		left = append(left, mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent,
			RNG: rand.New(rand.NewPCG(uint64(len(left)), 1))}))
	}
	watched := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			mu.Lock()
			defer mu.Unlock()
			for _, percent := range []int{0, 50, 100} {
				crash(percent)
			}
		}
		return nil
	}))
	must(t, Wipe(watched, "/data/node", id))
	crash(0)
	old := 0
	for i, fs := range left {
		s := open(t, fs)
		now := s.Identity()
		if now.NodeID == id {
			old++
			wantValues(t, s.get(t, key("cart", "1")), "book")
		} else if len(s.get(t, key("cart", "1")).Versions) > 0 || now.HasCluster() {
			t.Errorf("crash %d: the new node has data of the old one: %+v", i, now)
		}
		if _, err := fs.Stat("/data/node/audit.log"); err != nil {
			t.Errorf("crash %d: a file that is not of the storage: %v", i, err)
		}
		mustClose(t, s)
		if last := i == len(left)-1; last && now.NodeID == id {
			t.Error("the old node is still there in the end")
		}
	}
	if old == 0 || old == len(left) {
		t.Errorf("the old node is there after %d of %d crashes", old, len(left))
	}
}

// What does not belong to the node that is meant, or is in use, stays as it is.
func TestEmptyRefuses(t *testing.T) {
	fs := vfs.NewMem()
	id := filledDirectory(t, fs)
	if err := Wipe(fs, "/data/node", node(1)); err == nil || !strings.Contains(err.Error(), "nothing was deleted") {
		t.Errorf("another node's directory: %v", err)
	}
	s := open(t, fs)
	if err := Wipe(fs, "/data/node", id); err == nil {
		t.Error("a directory that is open was emptied")
	}
	wantValues(t, s.get(t, key("cart", "1")), "book")
	mustClose(t, s)
	if err := Wipe(fs, "/data/other", id); err == nil {
		t.Error("a directory that is not there was emptied")
	}

	// A crash in the midst of the renaming: nothing was deleted yet.
	must(t, vfs.LinkOrCopy(fs, "/data/node/"+identityFile, "/data/node/"+wipeMarkerFile))
	s = open(t, fs)
	wantValues(t, s.get(t, key("cart", "1")), "book")
	if _, err := fs.Stat("/data/node/" + wipeMarkerFile); err == nil {
		t.Error("the second name of the identity stays")
	}
}
