package threads

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

func openRawFile(t *testing.T, path string) (*os.File, syscall.RawConn) {
	t.Helper()
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	raw, err := f.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	return f, raw
}

// TestReadAt reads cached, evicted and partly cached ranges while the garbage collector scans the
// stacks of blocked readers.
func TestReadAt(t *testing.T) {
	const start = 5 << 30 // exercises offsets wider than 32 bits
	f, raw := openRawFile(t, filepath.Join(t.TempDir(), "table"))
	content := make([]byte, 1<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(content)
	_, err := f.WriteAt(content, start)
	if err = errors.Join(err, SyncData(raw)); err != nil {
		t.Fatal(err)
	}
	var readers sync.WaitGroup
	for seed := range uint64(4) {
		readers.Go(func() {
			r := rand.New(rand.NewPCG(seed, 0))
			for i := range 100 {
				if i%4 == 0 {
					_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)
					runtime.GC()
				}
				p := make([]byte, 1+r.IntN(64<<10))
				at := r.IntN(len(content) - len(p))
				if !ReadAt(raw, p, start+int64(at)) || !bytes.Equal(p, content[at:at+len(p)]) {
					t.Errorf("%d bytes at %d were not read as they were written", len(p), at)
				}
			}
		})
	}
	readers.Wait()
	for _, offset := range []int64{-1, start + int64(len(content)) - 1, 2 * start} {
		if ReadAt(raw, make([]byte, 2), offset) {
			t.Errorf("two bytes were read at %d, which is outside of the file", offset)
		}
	}
}

func TestSyncAndReadReportFailures(t *testing.T) {
	f, raw := openRawFile(t, "/dev/zero")
	if err := SyncData(raw); !errors.Is(err, syscall.EINVAL) {
		t.Errorf("the sync of a device that has no sync: %v, want EINVAL", err)
	}
	_ = f.Close()
	if SyncData(raw) == nil || ReadAt(raw, make([]byte, 1), 0) {
		t.Error("a closed file was synced or read")
	}
}
