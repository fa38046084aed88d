package storage

import (
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/starling-db/starling/causal"
)

// A key is deleted and then written again after the clock was set back. The new value wins in every
// delivery order, because its timestamp is above everything that its writer's replica had seen. If
// the clock is too far behind for that, the write is rejected rather than lost to the tombstone.
func TestKeyRecreatedAfterClockRegression(t *testing.T) {
	for name, policy := range map[string]causal.Policy{"siblings": causal.Siblings, "lww": causal.LastWriteWins} {
		t.Run(name, func(t *testing.T) {
			fs := vfs.NewMem()
			s := open(t, fs)
			k := key("a", "")
			try := func(w causal.Write) (causal.State, error) {
				r, c, err := s.Put(t.Context(), PutRequest{Key: k, Policy: policy, Write: w, Sync: true})
				if err != nil {
					return causal.State{}, err
				}
				return r.State, c.Wait(t.Context())
			}
			put := func(w causal.Write) causal.State {
				t.Helper()
				state, err := try(w)
				must(t, err)
				return state
			}
			value := put(s.write("old"))
			remove := s.write("")
			remove.Tombstone, remove.Context = true, value.Context()
			tomb := put(remove)
			mustClose(t, s)

			s = open(t, fs)
			back := func(d time.Duration) { // no persisted HLC bound, so the record alone must suffice
				s.time.ms.Store(start - d.Milliseconds())
				clock := causal.NewClock(s.time.now, 500*time.Millisecond, 0)
				clock.RaiseBound(causal.MaxHLC)
				s.Store.engine.clock.Store(clock)
			}
			back(24 * time.Hour)
			if _, err := try(s.write("lost")); !errors.Is(err, causal.ErrClockOffset) {
				t.Fatalf("a write under a clock that is a day behind the item: %v", err)
			}
			wantValues(t, s.get(t, k), "")
			back(400 * time.Millisecond)
			anew := s.write("new")
			anew.Context = tomb.Context()
			made := put(anew)
			for _, order := range [][]causal.State{{value, tomb, made}, {made, tomb, value}, {tomb, made, value}} {
				var got causal.State
				for _, one := range order {
					got = causal.Merge(policy, got, one)
				}
				wantValues(t, got, "new")
			}
		})
	}
}

// A power loss tears the last write in the log and leaves stale data after it. The store opens,
// keeps everything before the tear, and accepts writes.
func TestTornLog(t *testing.T) {
	for name, tear := range map[string]func(log []byte) []byte{
		"cut short":        func(log []byte) []byte { return log[:len(log)-40] },
		"cut in a header":  func(log []byte) []byte { return log[:len(log)-3] },
		"zeros at the end": func(log []byte) []byte { clear(log[len(log)-40:]); return log },
		"noise at the end": func(log []byte) []byte {
			for i := len(log) - 40; i < len(log); i++ {
				log[i] ^= 0xa5
			}
			return log
		},
	} {
		t.Run(name, func(t *testing.T) {
			running := vfs.NewCrashableMem()
			s := open(t, running)
			for i := range 10 {
				s.put(t, key(fmt.Sprint(i), ""), s.write("v"))
			}
			s.put(t, key("last", ""), s.write(strings.Repeat("v", 500)))
			fs := running.CrashClone(vfs.CrashCloneCfg{})
			rewrite(t, fs, lastLog(t, fs), tear)

			re := open(t, fs)
			for i := range 10 {
				wantValues(t, re.get(t, key(fmt.Sprint(i), "")), "v")
			}
			if n := len(re.get(t, key("last", "")).Versions); n != 0 {
				t.Errorf("the write that was torn has %d versions: the tear has missed it", n)
			}
			re.put(t, key("next", ""), re.write("w"))
			mustClose(t, re)
			wantValues(t, open(t, fs).get(t, key("next", "")), "w")
		})
	}
}

// lastLog returns the path of the newest WAL file.
func lastLog(t *testing.T, fs vfs.FS) string {
	t.Helper()
	dir := "/data/node/" + databaseDir
	names, err := fs.List(dir)
	must(t, err)
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasSuffix(name, ".log") })
	if len(names) == 0 {
		t.Fatal("no log")
	}
	return path.Join(dir, slices.Max(names))
}

func rewrite(t *testing.T, fs vfs.FS, name string, change func([]byte) []byte) {
	t.Helper()
	f, err := fs.Open(name)
	must(t, err)
	b, err := io.ReadAll(f)
	must(t, err)
	must(t, f.Close())
	g, err := fs.Create(name, vfs.WriteCategoryUnspecified)
	must(t, err)
	_, err = g.Write(change(b))
	must(t, err)
	must(t, g.Sync())
	must(t, g.Close())
}

// The first start creates the data directory but fails before syncing it. The node's identity and
// the writes after the second start must still survive a power loss.
func TestDirectoryOfAFailedStart(t *testing.T) {
	for _, above := range []string{"/", "/data"} {
		mem := vfs.NewCrashableMem()
		f := &faults{shouldFail: func(op errorfs.Op) bool { return op.Kind == errorfs.OpFileSync && op.Path == above }}
		f.on.Store(true)
		if s, err := tryOpen(errorfs.Wrap(mem, f)); err == nil {
			mustClose(t, s)
			t.Fatalf("a start that can't sync %s has succeeded", above)
		}
		f.on.Store(false)
		s := open(t, errorfs.Wrap(mem, f))
		s.put(t, key("a", ""), s.write("v"))
		re := open(t, mem.CrashClone(vfs.CrashCloneCfg{}))
		if re.Identity().NodeID != s.Identity().NodeID {
			t.Errorf("after a failed sync of %s, the node ID did not survive a crash", above)
		}
		wantValues(t, re.get(t, key("a", "")), "v")
	}
}
