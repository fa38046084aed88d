package data

import (
	"bytes"
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"

	"github.com/starling-db/starling/storage"
	"github.com/starling-db/starling/test/compat/release"
)

// goldenDataKey is the key of encrypted.tar.gz.
var goldenDataKey = &storage.DataKey{1, 2, 3, 4, 5, 6, 7, 8}

// TestOpensEncryptedDirectories checks that the directories n1 and n2, which a release has encrypted, have the
// records and the spool of their plain originals. The other two directories are encrypted as the test opens them.
func TestOpensEncryptedDirectories(t *testing.T) {
	for _, r := range release.All {
		if r.HasEncryption {
			t.Run(r.Name, func(t *testing.T) {
				if *rewrite {
					r.GenerateGolden(t, "../../..", "data/testdata/writer", "TestWriteEncrypted", r.Testdata(""))
				}
				checkEncryptedDirectories(t, r.Testdata(""))
			})
		}
	}
}

func checkEncryptedDirectories(t *testing.T, golden string) {
	dir := unpackGolden(t, golden)
	first, original := filepath.Join(dir, nodeName(0)), filepath.Join(dir, "original")
	must(t, errors.Join(os.Rename(first, original), os.RemoveAll(filepath.Join(dir, nodeName(1)))))
	must(t, release.UnpackFile(filepath.Join(golden, "encrypted.tar.gz"), dir))
	if _, err := storage.Open(storage.Options{Dir: first}); !errors.As(err, new(*storage.DataKeyError)) {
		t.Fatalf("without the key, Open returned %v", err)
	}
	records, err := dumpDataDirs(dir, goldenDataKey)
	must(t, err)
	must(t, compareGolden(filepath.Join(golden, "records.txt"), records))

	s, err := storage.Open(storage.Options{Dir: first, DataKey: goldenDataKey})
	must(t, err)
	defer func() { must(t, s.Close()) }()
	spool, err := filepath.Glob(filepath.Join(original, "spool", "*"))
	if len(spool) == 0 {
		t.Fatalf("the original has no spool: %v", err)
	}
	for _, path := range spool {
		want, err := os.ReadFile(path)
		must(t, err)
		file, err := s.Disk().FS().Open(filepath.Join(first, "spool", filepath.Base(path)))
		must(t, err)
		got, err := io.ReadAll(file)
		if err := errors.Join(err, file.Close()); err != nil || !bytes.Equal(got, want) {
			t.Errorf("the spool's file %s differs from its original (%v)", filepath.Base(path), err)
		}
	}
}
