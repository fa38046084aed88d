package storage

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

const canary = "canary"

var testDataKey, otherDataKey = &DataKey{1}, &DataKey{2}

func withKeys(key, previous *DataKey) func(*Options) {
	return func(o *Options) { o.DataKey, o.PreviousDataKey = key, previous }
}

// canaryValue does not compress, so that a search finds it in any plain file.
func canaryValue(i, size int) string {
	noise := make([]byte, size)
	_, _ = seededReader(uint64(i)).Read(noise)
	return canary + string(noise)
}

func (s *testStore) putCanary(t *testing.T, i, size int) {
	s.put(t, testKey(fmt.Sprint(canary, i), ""), s.newWrite(canaryValue(i, size)))
}

func (s *testStore) checkCanaries(t *testing.T, n, size int) {
	t.Helper()
	for i := range n {
		if vs := s.get(t, testKey(fmt.Sprint(canary, i), "")).Versions; len(vs) != 1 || string(vs[0].Value) != canaryValue(i, size) {
			t.Fatalf("item %d of %d was lost", i, n)
		}
	}
}

func writeTestFile(t *testing.T, fs vfs.FS, path string, content []byte) {
	t.Helper()
	must(t, fs.MkdirAll(fs.PathDir(path), 0o755))
	f, err := fs.Create(path, vfs.WriteCategoryUnspecified)
	must(t, err)
	_, err = f.Write(slices.Clone(content)) // a MemFS scrambles its argument
	must(t, err)
	must(t, f.Sync())
	must(t, f.Close())
	must(t, syncDir(fs, fs.PathDir(path)))
	must(t, syncDir(fs, fs.PathDir(fs.PathDir(path))))
}

// readTree returns the content of each file in and below dir.
func readTree(t *testing.T, fs vfs.FS, dir string) map[string]string {
	files := map[string]string{}
	names, err := fs.List(dir)
	must(t, err)
	for _, name := range names {
		path := fs.PathJoin(dir, name)
		info, err := fs.Stat(path)
		must(t, err)
		if info.IsDir() {
			maps.Copy(files, readTree(t, fs, path))
			continue
		}
		content, err := readFile(fs, path, 1<<30)
		must(t, err)
		files[path] = string(content)
	}
	return files
}

// plainFiles returns the files of a closed store that hold a canary, or that lack a header although they should have one.
func plainFiles(t *testing.T, fs vfs.FS) (paths []string) {
	for path, content := range readTree(t, fs, "/data") {
		name := fs.PathBase(path)
		mayBePlain := content == "" || strings.HasPrefix(name, identityFile) ||
			slices.Contains([]string{syncLogFile, keptRecordsFile, ballastFile}, name)
		if strings.Contains(content, canary) || !mayBePlain && !strings.HasPrefix(content, fileMagic) {
			paths = append(paths, path)
		}
	}
	return paths
}

func checkEncrypted(t *testing.T, fs vfs.FS) {
	t.Helper()
	if paths := plainFiles(t, fs); len(paths) > 0 {
		t.Fatalf("%v are in plaintext", paths)
	}
}

// powerLosses returns a view of fs that calls lose before each modification for which isWanted returns true. The
// argument is the disk after a power loss at that moment.
func powerLosses(fs *vfs.MemFS, isWanted func(errorfs.Op) bool, lose func(*vfs.MemFS)) vfs.FS {
	var mu sync.Mutex
	rng := rand.New(rand.NewPCG(1, 2))
	return errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		mu.Lock()
		defer mu.Unlock()
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite && isWanted(op) {
			lose(fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 25 * rng.IntN(5), RNG: rng}))
		}
		return nil
	}))
}

// keystreams records the writes below the encryption, and finds keystreams that encrypt two contents. A keystream
// is identified by a salt and an offset.
type keystreams struct {
	mu          sync.Mutex
	ciphertexts map[string][]byte // by salt
	numReused   int
}

func (k *keystreams) wrap(fs vfs.FS) vfs.FS { return keystreamFS{fs, k} }

func (k *keystreams) record(salt string, offset int, p []byte) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.ciphertexts == nil {
		k.ciphertexts = map[string][]byte{}
	}
	known := k.ciphertexts[salt]
	overlap := min(len(p), max(len(known)-offset, 0))
	if overlap > 0 && !bytes.Equal(known[offset:][:overlap], p[:overlap]) {
		k.numReused++
	}
	known = append(known, make([]byte, max(offset-len(known), 0))...)
	k.ciphertexts[salt] = append(known, p[overlap:]...)
}

func (k *keystreams) check(t *testing.T, minSalts int) {
	t.Helper()
	if k.numReused > 0 || len(k.ciphertexts) < minSalts {
		t.Errorf("%d writes reused a keystream; there were %d salts, want at least %d", k.numReused, len(k.ciphertexts), minSalts)
	}
}

type keystreamFS struct {
	vfs.FS
	k *keystreams
}

func (f keystreamFS) watch(name string, open func() (vfs.File, error)) (vfs.File, error) {
	file, err := open()
	if err != nil {
		return nil, err
	}
	// A writer that adds no header continues under the one that the file has.
	start, _ := readFile(f.FS, name, fileHeaderBytes)
	w := &keystreamFile{File: file, k: f.k}
	w.noteHeader(start)
	return w, nil
}

func (f keystreamFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return f.watch(name, func() (vfs.File, error) { return f.FS.Create(name, c) })
}

func (f keystreamFS) ReuseForWrite(oldname, name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return f.watch(name, func() (vfs.File, error) { return f.FS.ReuseForWrite(oldname, name, c) })
}

func (f keystreamFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	return f.watch(name, func() (vfs.File, error) { return f.FS.OpenReadWrite(name, c, o...) })
}

type keystreamFile struct {
	vfs.File
	k      *keystreams
	salt   string // empty in a plain file
	offset int
}

func (f *keystreamFile) noteHeader(start []byte) {
	if len(start) >= fileHeaderBytes && bytes.HasPrefix(start, []byte(fileMagic)) {
		f.salt = string((*fileHeader)(start).salt())
	}
}

func (f *keystreamFile) note(p []byte, offset int) {
	if offset == 0 {
		f.noteHeader(p)
	}
	if f.salt != "" {
		f.k.record(f.salt, offset, p)
	}
}

func (f *keystreamFile) Write(p []byte) (int, error) {
	f.note(p, f.offset)
	n, err := f.File.Write(p)
	f.offset += n
	return n, err
}

func (f *keystreamFile) WriteAt(p []byte, offset int64) (int, error) {
	f.note(p, int(offset))
	return f.File.WriteAt(p, offset)
}

func TestKeystreamsFindsReuse(t *testing.T) {
	k := new(keystreams)
	fs := k.wrap(vfs.NewMem())
	writeTestFile(t, encryptedFS{fs, &directoryKey{}}, "/d/f", []byte("first"))
	f, err := fs.OpenReadWrite("/d/f", vfs.WriteCategoryUnspecified)
	must(t, err)
	_, err = f.WriteAt([]byte("other"), fileHeaderBytes)
	must(t, err)
	if must(t, f.Close()); k.numReused != 1 {
		t.Errorf("found %d reuses, want 1", k.numReused)
	}
}
