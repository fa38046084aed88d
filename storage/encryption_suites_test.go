package storage

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/test/keystream"
	"github.com/starling-db/starling/test/long"
)

var encrypt = flag.Bool("encrypt", false, "give every test store a data key, and check that no keystream is reused")

// allKeystreams records the writes of all test stores under -encrypt.
var allKeystreams keystream.Recorder

// withEncryptFlag applies -encrypt. Every test store gets this option first.
func withEncryptFlag(o *Options) {
	if !*encrypt {
		return
	}
	o.DataKey = testDataKey
	if o.FS != nil && o.FS != vfs.Default { // the store treats the real file system specially
		o.FS = allKeystreams.Wrap(o.FS)
	}
}

// needsPlainStore skips a test under -encrypt.
func needsPlainStore(t testing.TB) {
	if *encrypt {
		t.Skip("needs a store without a data key")
	}
}

// testHeaderBytes returns the offset at which the content of a test store's file begins.
func testHeaderBytes() int {
	if *encrypt {
		return fileHeaderBytes
	}
	return 0
}

// contentFS returns a view of fs in which the store's files are decrypted.
func (s *testStore) contentFS(fs vfs.FS) vfs.FS { return withEncryption(fs, s.engine.dir.key) }

// keystreamCheckedTests checks allKeystreams after the last test.
type keystreamCheckedTests struct{ *testing.M }

func (m keystreamCheckedTests) Run() int {
	code := m.M.Run()
	if err := allKeystreams.Check(1); *encrypt && err != nil {
		fmt.Println("FAIL: -encrypt:", err)
		return 1
	}
	return code
}

// rerunEncrypted runs tests of this package with -encrypt, in a process of their own.
func rerunEncrypted(t *testing.T, flags ...string) {
	needsPlainStore(t)
	child := exec.CommandContext(t.Context(), os.Args[0], append(flags, "-encrypt")...)
	if deadline, ok := t.Deadline(); ok { // a child that hangs must print its stacks, and must not outlive this process
		child.Args = append(child.Args, fmt.Sprint("-test.timeout=", time.Until(deadline)*9/10))
	}
	if out, err := child.CombinedOutput(); err != nil {
		t.Errorf("with -encrypt and %q: %v\n%s", flags, err, out)
	}
}

// The names select the tests of crashes, and the cheaper ones of damage, full disks and ingestion. The tests of
// encryption itself have a key anyway.
func TestPowerLossAndDiskFaultsWithEncryption(t *testing.T) {
	rerunEncrypted(t, "-test.short", "-test.skip=Encrypt", "-test.run=Crash|PowerLoss|(Is|Are)Durable|Torn|Rollback|"+
		"Damaged|Corrupt(Manifest|Table|Block)|MissingWAL|FailedFsync|(Test|On)FullDisk|Ballast|IngestMatches")
}

func TestEverythingWithEncryption(t *testing.T) {
	long.Test(t)
	rerunEncrypted(t, "-test.run=.")
}

func TestRecorderFindsReusedKeystreams(t *testing.T) {
	header, _, err := new(directoryKey).deriveFile(make([]byte, fileSaltBytes))
	must(t, err)
	const c = vfs.WriteCategoryUnspecified
	content := func(s string) []byte { return slices.Concat(header[:], []byte(s)) }
	for name, second := range map[string]struct {
		open    func(fs vfs.FS, first vfs.File) (vfs.File, error)
		data    []byte
		offset  int64
		isReuse bool
	}{
		"retried":     {func(_ vfs.FS, f vfs.File) (vfs.File, error) { return f, nil }, content("first"), 0, false},
		"overwritten": {func(_ vfs.FS, f vfs.File) (vfs.File, error) { return f, nil }, content("other"), 0, true},
		"truncated":   {func(fs vfs.FS, _ vfs.File) (vfs.File, error) { return fs.Create("f", c) }, content("other"), 0, true},
		"recycled": {
			func(fs vfs.FS, _ vfs.File) (vfs.File, error) { return fs.ReuseForWrite("f", "g", c) }, content("other"), 0, true,
		},
		"reopened": {
			func(fs vfs.FS, _ vfs.File) (vfs.File, error) { return fs.OpenReadWrite("f", c) }, []byte("more"), fileHeaderBytes + 5, true,
		},
	} {
		var streams keystream.Recorder
		fs := streams.Wrap(vfs.NewMem())
		f, err := fs.Create("f", c)
		must(t, err)
		_, err = f.Write(content("first"))
		must(t, err)
		f, err = second.open(fs, f)
		must(t, err)
		_, err = f.WriteAt(second.data, second.offset)
		must(t, err)
		if err := streams.Check(1); (err != nil) != second.isReuse {
			t.Errorf("%s: got %v", name, err)
		}
	}
}
