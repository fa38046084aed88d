package storage

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/starling-db/starling/test/keystream"
)

const (
	numPlainItems, plainItemBytes = 30, 40_000
	testSpoolFile                 = "/data/node/spool/0000000001.spool"
)

// newPlainDirectory returns a directory without encryption that has tables, blobs, logs, a spool and scratch files.
func newPlainDirectory(t *testing.T) *vfs.MemFS {
	needsPlainStore(t)
	fs := vfs.NewCrashableMem()
	s := openTestStore(t, fs)
	for i := range numPlainItems {
		s.putCanary(t, i, plainItemBytes)
	}
	mustClose(t, s)
	for _, path := range []string{testSpoolFile, "/data/node/restore/a", "/data/node/history/a", "/data/node/undo/a"} {
		writeTestFile(t, fs, path, []byte(canary))
	}
	for _, suffix := range []string{".sst", ".blob", ".log", ".spool"} {
		if !slices.ContainsFunc(plainFiles(t, fs), func(path string) bool { return strings.HasSuffix(path, suffix) }) {
			t.Fatalf("the search finds no plaintext in a %s file", suffix)
		}
	}
	return fs
}

// checkOpensWhole checks the content of a directory from newPlainDirectory.
func checkOpensWhole(t *testing.T, fs vfs.FS, options ...func(*Options)) {
	t.Helper()
	s := openTestStore(t, fs, options...)
	s.checkCanaries(t, numPlainItems, plainItemBytes)
	if got, err := readFile(s.Disk().FS(), testSpoolFile, 100); string(got) != canary || err != nil {
		t.Errorf("the spool holds %q, %v", got, err)
	}
	mustClose(t, s)
}

// stopHalfway interrupts a conversion.
func stopHalfway(t *testing.T, fs vfs.FS) {
	t.Helper()
	_, err := tryOpenTestStore(fs, withKeys(testDataKey, nil), func(o *Options) {
		o.OnConversionProgress = func(done, total int64) error {
			if done > total/2 {
				return context.Canceled
			}
			return nil
		}
	})
	if !errors.Is(err, context.Canceled) {
		t.Fatalf("Open returned %v, want the error of the report", err)
	}
}

func TestPowerLossDuringConversionOrKeyChange(t *testing.T) {
	disk, streams := newPlainDirectory(t), new(keystream.Recorder)
	for _, keys := range []func(*Options){withKeys(testDataKey, nil), withKeys(otherDataKey, testDataKey)} {
		var images []*vfs.MemFS
		fs := powerLosses(disk, func(errorfs.Op) bool { return true }, func(fs *vfs.MemFS) { images = append(images, fs) })
		o := Options{Dir: "/data/node", FS: streams.Wrap(fs)}
		keys(&o)
		d, err := openDirectory(o)
		must(t, err)
		must(t, d.lock.Close())
		for _, fs := range append(images, disk.CrashClone(vfs.CrashCloneCfg{})) {
			checkOpensWhole(t, streams.Wrap(fs), keys)
			checkEncrypted(t, fs)
		}
		must(t, streams.Check(len(images)))
	}
}

func TestConversionStopsAndResumes(t *testing.T) {
	fs := newPlainDirectory(t)
	stopHalfway(t, fs)
	before := readTree(t, fs, "/data")
	inspect := func(o *Options) { o.KeepEncryption = true }
	if _, err := tryOpenTestStore(fs, withKeys(testDataKey, nil), inspect); !errors.Is(err, ErrConversionUnfinished) {
		t.Errorf("an inspection returned %v", err)
	}
	for _, key := range []*DataKey{nil, otherDataKey} {
		if _, err := tryOpenTestStore(fs, withKeys(key, nil), inspect); !errors.As(err, new(*DataKeyError)) {
			t.Errorf("an inspection with the key %v returned %v", key, err)
		}
	}
	if !maps.Equal(before, readTree(t, fs, "/data")) {
		t.Error("an inspection has changed the directory")
	}

	var reported []int64
	var wantLast int64
	checkOpensWhole(t, fs, withKeys(otherDataKey, testDataKey), func(o *Options) {
		o.OnConversionProgress = func(done, total int64) error {
			reported, wantLast = append(reported, done), total
			return nil
		}
	})
	if !slices.IsSorted(reported) || slices.Max(reported) != wantLast || wantLast < numPlainItems*plainItemBytes {
		t.Errorf("the progress was %v of %d", reported, wantLast)
	}
	checkEncrypted(t, fs)
	checkOpensWhole(t, fs, withKeys(otherDataKey, nil))
}

func TestConversionStopsWhileItExaminesFiles(t *testing.T) {
	fs := newPlainDirectory(t)
	for i := range 10 * filesPerReport {
		writeTestFile(t, fs, fmt.Sprint("/data/node/spool/extra-", i), []byte("x"))
	}
	before, numOpened := readTree(t, fs, "/data"), 0
	counting := errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpOpen && strings.Contains(op.Path, "extra-") {
			numOpened++
		}
		return nil
	}))
	_, err := tryOpenTestStore(counting, withKeys(testDataKey, nil), func(o *Options) {
		o.OnConversionProgress = func(int64, int64) error { return context.Canceled }
	})
	if !errors.Is(err, context.Canceled) || numOpened == 0 || numOpened > filesPerReport {
		t.Errorf("Open returned %v after it had opened %d files, want it canceled within %d", err, numOpened, filesPerReport)
	}
	if !maps.Equal(before, readTree(t, fs, "/data")) {
		t.Error("the directory has changed")
	}
}

func TestConversionDoesNotHideDamagedHeader(t *testing.T) {
	fs := newPlainDirectory(t)
	_, err := tryOpenTestStore(fs, withKeys(testDataKey, nil), func(o *Options) {
		o.OnConversionProgress = func(done, total int64) error {
			if done == total { // the spool comes last
				return context.Canceled
			}
			return nil
		}
	})
	if !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	for path, content := range readTree(t, fs, "/data") {
		if strings.HasSuffix(path, ".log") {
			writeTestFile(t, fs, path, []byte("x"+content[1:]))
		}
	}
	if _, err := tryOpenTestStore(fs, withKeys(testDataKey, nil)); !IsCorruption(err) || !strings.Contains(err.Error(), "header") {
		t.Errorf("Open returned %v", err)
	}
}

// fixedFreeSpace reports a fixed amount of free space.
type fixedFreeSpace struct {
	vfs.FS
	free uint64
}

func (d fixedFreeSpace) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{AvailBytes: d.free, TotalBytes: 1 << 30}, nil
}

func TestRefusedConversionChangesNothing(t *testing.T) {
	for want, prepare := range map[string]func(*vfs.MemFS) vfs.FS{
		"free some space": func(fs *vfs.MemFS) vfs.FS { return fixedFreeSpace{fs, conversionMarginBytes + 100_000} },
		SetAsideDir: func(fs *vfs.MemFS) vfs.FS {
			writeTestFile(t, fs, "/data/node/"+SetAsideDir+"/db/000001.log", []byte(canary))
			return fs
		},
		"failed to measure": func(fs *vfs.MemFS) vfs.FS {
			return errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
				if op.Kind == errorfs.OpGetDiskUsage {
					return errorfs.ErrInjected
				}
				return nil
			}))
		},
		"injected": func(fs *vfs.MemFS) vfs.FS {
			return errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
				if op.Kind == errorfs.OpOpen && op.Path == testSpoolFile {
					return errorfs.ErrInjected
				}
				return nil
			}))
		},
	} {
		disk := newPlainDirectory(t)
		fs := prepare(disk)
		before := readTree(t, disk, "/data")
		if _, err := tryOpenTestStore(fs, withKeys(testDataKey, nil)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Open returned %v, want %q", err, want)
		}
		if !maps.Equal(before, readTree(t, disk, "/data")) {
			t.Errorf("%s: the refusal has changed the directory", want)
		}
		checkOpensWhole(t, disk)
	}
}

// A node without a key only warns of a scratch directory that it cannot remove, such as a mount point.
func TestUnremovableScratchRefusesConversion(t *testing.T) {
	disk := newPlainDirectory(t)
	fs := errorfs.Wrap(disk, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind == errorfs.OpRemoveAll && op.Path == "/data/node/undo" {
			return errorfs.ErrInjected
		}
		return nil
	}))
	if _, err := tryOpenTestStore(fs, withKeys(testDataKey, nil)); !errors.Is(err, errorfs.ErrInjected) {
		t.Errorf("Open returned %v", err)
	}
	checkOpensWhole(t, fs)
}

func TestInspectionKeepsEncryption(t *testing.T) {
	fs, inspect := newPlainDirectory(t), func(o *Options) { o.KeepEncryption = true }
	checkOpensWhole(t, fs, withKeys(testDataKey, nil), inspect)
	s := openTestStore(t, fs)
	if format := s.Identity().Format; format != plainDirFormat {
		t.Errorf("a plain directory has the format %d", format)
	}
	mustClose(t, s)

	s = openTestStore(t, fs, withKeys(testDataKey, nil))
	if format := s.Identity().Format; format != 8 {
		t.Errorf("an encrypted directory has the format %d", format)
	}
	mustClose(t, s)
	checkOpensWhole(t, fs, withKeys(otherDataKey, testDataKey), inspect)
	checkOpensWhole(t, fs, withKeys(testDataKey, nil))
}
