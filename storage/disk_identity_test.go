package storage

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func sampleIdentity() identityRecord {
	return identityRecord{Identity: Identity{
		Format: MaxDirFormat, NodeID: testNodeID(9), Name: "node \"1\"\n",
		ClusterID: testNodeID(8), Cluster: "ästhetik",
	}, DatabaseCreated: true}
}

func TestIdentityRoundTrip(t *testing.T) {
	for _, want := range []identityRecord{sampleIdentity(), {Identity: Identity{Format: 1}}} {
		got, err := decodeIdentity("file", want.encode())
		if err != nil || got != want {
			t.Fatalf("got %+v, %v; want %+v", got, err, want)
		}
	}
}

func TestDecodeIdentityDetectsCorruption(t *testing.T) {
	good := sampleIdentity().encode()
	for i := range len(good) * 8 {
		bad := bytes.Clone(good)
		bad[i/8] ^= 1 << (i % 8)
		if _, err := decodeIdentity("file", bad); err == nil {
			t.Fatalf("bit %d flipped and not noticed:\n%s", i, bad)
		}
	}
	for i := range good {
		if _, err := decodeIdentity("file", good[:i]); err == nil {
			t.Fatalf("cut to %d bytes and not noticed", i)
		}
	}
}

// A newer format yields an *UnsupportedFormatError, regardless of the rest of the file.
func TestIdentityNewerFormat(t *testing.T) {
	b := fmt.Appendf([]byte(identityFileHeader), "format: %d\nsomething: else\n", MaxDirFormat+1)
	_, err := decodeIdentity("file", b)
	var format *UnsupportedFormatError
	if !errors.As(err, &format) || format.Found != MaxDirFormat+1 || format.MaxSupported != MaxDirFormat {
		t.Fatalf("got %v", err)
	}
}

func FuzzDecodeIdentity(f *testing.F) {
	f.Add(sampleIdentity().encode())
	f.Add([]byte(identityFileHeader + "format: 99999999999999999999\n"))
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, b []byte) {
		if r, err := decodeIdentity("file", b); err == nil && !bytes.Equal(r.encode(), b) {
			t.Fatalf("%q is not the encoding of what it decodes to", b)
		}
	})
}

// editIdentityFile changes the identity file of a closed store.
func editIdentityFile(t *testing.T, fs vfs.FS, change func(string) string) {
	t.Helper()
	const path = "/data/node/" + identityFile
	f, err := fs.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	b, err := io.ReadAll(f)
	if err = errors.Join(err, f.Close()); err != nil {
		t.Fatal(err)
	}
	g, err := fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	_, err = g.Write([]byte(change(string(b))))
	if err = errors.Join(err, g.Close()); err != nil {
		t.Fatal(err)
	}
}

func TestOpenRefusesNewerFormat(t *testing.T) {
	fs := vfs.NewMem()
	mustClose(t, openTestStore(t, fs))
	editIdentityFile(t, fs, func(s string) string {
		return strings.Replace(s, "format: ", "format: 10", 1)
	})
	_, err := tryOpenTestStore(fs)
	var format *UnsupportedFormatError
	if !errors.As(err, &format) {
		t.Fatalf("got %v", err)
	}
}

func TestOpenRejectsInconsistentDirectory(t *testing.T) {
	other := vfs.NewMem()
	mustClose(t, openTestStore(t, other))
	for name, damage := range map[string]func(t *testing.T, fs vfs.FS){
		"edited":           func(t *testing.T, fs vfs.FS) { editIdentityFile(t, fs, func(s string) string { return s + "\n" }) },
		"identity missing": func(t *testing.T, fs vfs.FS) { must(t, fs.Remove("/data/node/"+identityFile)) },
		"database missing": func(t *testing.T, fs vfs.FS) { must(t, fs.RemoveAll("/data/node/"+databaseDir)) },
		"another's database": func(t *testing.T, fs vfs.FS) {
			must(t, fs.RemoveAll("/data/node/"+databaseDir))
			if _, err := vfs.Clone(other, fs, "/data/node/"+databaseDir, "/data/node/"+databaseDir); err != nil {
				t.Fatal(err)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			fs := vfs.NewMem()
			mustClose(t, openTestStore(t, fs))
			damage(t, fs)
			s, err := tryOpenTestStore(fs)
			if err == nil {
				mustClose(t, s)
				t.Fatal("opened")
			}
			t.Log(err)
		})
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestOnlyUpgradeFormatRaisesTheFormat(t *testing.T) {
	needsPlainStore(t)
	for format := uint64(1); format < plainDirFormat; format++ {
		fs, k := vfs.NewCrashableMem(), testKey("a", "")
		s := openTestStore(t, fs)
		s.put(t, k, s.newWrite("x"))
		must(t, s.engine.dir.updateIdentity(func(r *identityRecord) error { r.Format = format; return nil }))
		mustClose(t, s)

		s = openTestStore(t, fs)
		if got := s.Identity().Format; got != format || !s.HasOldFormat() {
			t.Fatalf("Open changed format %d to %d", format, got)
		}
		must(t, s.UpgradeFormat())
		s = openTestStore(t, fs.CrashClone(vfs.CrashCloneCfg{}))
		if got := s.Identity().Format; got != 7 || s.HasOldFormat() {
			t.Errorf("format %d was upgraded to %d, want 7", format, got)
		}
		wantValues(t, s.get(t, k), "x")
	}
}

// The format does not tell whether a directory has linearizable items, so a drop must expect them.
func TestOnlyANewDirectoryHasNoBallots(t *testing.T) {
	fs := vfs.NewMem()
	for _, isNew := range []bool{true, false} {
		s := openTestStore(t, fs)
		if _, promised := s.engine.lastWrites.of(0); (promised == 0) != isNew {
			t.Errorf("the bound on promises is %v; the directory is new: %t", promised, isNew)
		}
		mustClose(t, s)
	}
}
