package storage

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// The log position detects disk rollbacks. After a crash or a clean shutdown, the store reopens at
// or after the last acknowledged position. A copy of the directory that lacks even one acknowledged
// write opens before that position.
func TestPositionDetectsRollback(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	fs := vfs.NewCrashableMem()
	acked := uint64(0)
	for run := range 40 {
		s := openTestStore(t, fs)
		if s.LogPosition().AtOpen() < acked {
			t.Fatalf("run %d: the log is at %d, and %d was acknowledged", run, s.LogPosition().AtOpen(), acked)
		}
		if s.LogPosition().Acknowledged() != 0 {
			t.Fatalf("run %d has acknowledged %d before any write", run, s.LogPosition().Acknowledged())
		}
		copied := fs
		for i, last := 0, rng.IntN(20); i <= last; i++ {
			if i == last {
				copied = fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rng})
			}
			value := fmt.Sprint("value ", run)
			if rng.IntN(80) == 0 {
				value = strings.Repeat("x", 700<<10) // over half a memtable, so Pebble takes its large-batch path
			}
			s.overwrite(t, testKey("a", fmt.Sprint(i)), value)
			if now := s.LogPosition().Acknowledged(); now <= acked {
				t.Fatalf("run %d: the position went from %d to %d with a write", run, acked, now)
			}
			acked = s.LogPosition().Acknowledged()
			if rng.IntN(10) == 0 {
				must(t, dbOf(s.engine).Flush())
			}
		}
		old := openTestStore(t, copied)
		if old.LogPosition().AtOpen() >= acked {
			t.Errorf("run %d: a copy without the last write opens at %d, and %d was acknowledged", run,
				old.LogPosition().AtOpen(), acked)
		}
		mustClose(t, old)
		switch rng.IntN(3) {
		case 0:
			mustClose(t, s)
		case 1:
			must(t, s.SetMetaNoSync("later", []byte("x")))
			fallthrough
		default:
			fs = fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: rng.IntN(101), RNG: rng})
		}
	}
}

// After a disk rollback is detected, AdvanceTo moves the position past the one that peers recorded.
// Neither a later call with a lower value nor an immediate crash undoes that.
func TestLogPositionAdvanceTo(t *testing.T) {
	fs := vfs.NewCrashableMem()
	s := openTestStore(t, fs)
	s.overwrite(t, testKey("a", ""), "x")
	before := s.LogPosition().Acknowledged()
	must(t, s.LogPosition().AdvanceTo(before+1000))
	must(t, s.LogPosition().AdvanceTo(before+500))
	must(t, s.LogPosition().AdvanceTo(0))
	if now := s.LogPosition().Acknowledged(); now < before+900 {
		t.Errorf("the position is %d, after %d was asked for", now, before+1000)
	}
	checkAfterCrash(t, fs, func(t *testing.T, again *testStore) {
		if again.LogPosition().AtOpen() < before+1000 {
			t.Errorf("opened at %d, want %d or more", again.LogPosition().AtOpen(), before+1000)
		}
		again.overwrite(t, testKey("a", ""), "y")
		if again.LogPosition().Acknowledged() <= again.LogPosition().AtOpen() {
			t.Errorf("acknowledged %d, opened at %d", again.LogPosition().Acknowledged(),
				again.LogPosition().AtOpen())
		}
	})
}

// A SetMetaNoSync write becomes durable with the next synced write.
func TestSetMetaNoSync(t *testing.T) {
	fs := vfs.NewCrashableMem()
	s := openTestStore(t, fs)
	must(t, s.SetMetaNoSync("a", []byte("1")))
	wantProgress := func(wantWritten, wantDurable uint64) {
		t.Helper()
		if written, durable := s.MetaSyncProgress(); written != wantWritten || durable != wantDurable {
			t.Errorf("%d written and %d durable, want %d and %d", written, durable, wantWritten, wantDurable)
		}
	}
	wantProgress(1, 0)
	s.overwrite(t, testKey("a", ""), "x")
	wantProgress(1, 1)
	checkAfterCrash(t, fs, func(t *testing.T, again *testStore) {
		if b, err := again.Meta("a"); err != nil || string(b) != "1" {
			t.Errorf("%q, %v", b, err)
		}
	})
	must(t, s.SetMetaNoSync("a", nil))
	wantProgress(2, 1)
	if b, err := s.Meta("a"); err != nil || b != nil {
		t.Errorf("%q, %v", b, err)
	}
	if err := s.SetMetaNoSync("", nil); err == nil {
		t.Error("an empty metadata name was accepted")
	}
}
