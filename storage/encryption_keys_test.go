package storage

import (
	"errors"
	"maps"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/internal/base/keyfile"
)

// checkRefusesKeys checks that none of the keys opens the directory or changes it.
func checkRefusesKeys(t *testing.T, fs vfs.FS, keys ...*DataKey) {
	t.Helper()
	before := readTree(t, fs, "/data")
	for _, key := range keys {
		_, err := tryOpenTestStore(fs, withKeys(key, nil), func(o *Options) { o.Name = "renamed" })
		if refusal, ok := errors.AsType[*DataKeyError](err); !ok || refusal.IsMissing != (key == nil) || IsCorruption(err) {
			t.Errorf("with the key %v, Open returned %v", key, err)
		}
		if !maps.Equal(before, readTree(t, fs, "/data")) {
			t.Fatalf("the key %v has changed the directory", key)
		}
	}
}

func TestKeyChangeRewritesOnlyTheIdentity(t *testing.T) {
	fs := newPlainDirectory(t)
	checkOpensWhole(t, fs, withKeys(testDataKey, nil))
	checkRefusesKeys(t, fs, nil, otherDataKey)

	before := readTree(t, fs, "/data")
	d, err := openDirectory(Options{Dir: "/data/node", FS: fs, DataKey: otherDataKey, PreviousDataKey: testDataKey})
	must(t, err)
	must(t, d.lock.Close())
	for path, content := range readTree(t, fs, "/data") {
		if (content != before[path]) != strings.HasPrefix(path, d.identityPath()) {
			t.Errorf("%s is the wrong file to change, or to leave unchanged", path)
		}
	}
	checkRefusesKeys(t, fs, nil, testDataKey)
	checkOpensWhole(t, fs, withKeys(otherDataKey, testDataKey)) // the setting may stay
	if _, err := tryOpenTestStore(fs, withKeys(nil, otherDataKey)); err == nil {
		t.Error("a previous key was accepted without a data key")
	}
}

func TestWrongKeyErrorGivesFingerprints(t *testing.T) {
	fs, path := vfs.NewMem(), "/data/node/"+fingerprintFile
	first, second := keyfile.Fingerprint(keyfile.Key(*testDataKey)), keyfile.Fingerprint(keyfile.Key(*otherDataKey))
	wantError := func(key *DataKey, text string) {
		t.Helper()
		if _, err := tryOpenTestStore(fs, withKeys(key, nil)); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("Open returned %v, want %q", err, text)
		}
	}
	mustClose(t, openTestStore(t, fs, withKeys(testDataKey, nil)))
	wantError(nil, "with the key that has the fingerprint "+first)
	wantError(otherDataKey, "("+second+"); the data is intact; start the node with the key that has the fingerprint "+first)
	outdated := readTree(t, fs, "/data")[path]

	mustClose(t, openTestStore(t, fs, withKeys(otherDataKey, testDataKey)))
	wantError(testDataKey, "the fingerprint "+second)

	// Release 0.8 leaves the first content after a key change, and a power loss the others.
	current := readTree(t, fs, "/data")[path]
	for _, content := range []string{outdated, current[:len(current)-3], ""} {
		writeTestFile(t, fs, path, []byte(content))
		wantError(testDataKey, "start the node with its key")
		mustClose(t, openTestStore(t, fs, withKeys(otherDataKey, nil)))
		wantError(testDataKey, "the fingerprint "+second)
	}
}

func TestDamagedSealedKeyIsNoWrongKey(t *testing.T) {
	fs, path := vfs.NewMem(), "/data/node/"+identityFile
	mustClose(t, openTestStore(t, fs, withKeys(testDataKey, nil)))
	content := []byte(readTree(t, fs, "/data")[path])
	digit := &content[strings.Index(string(content), "sealed-key: ")+20]
	*digit = map[bool]byte{true: '1', false: '0'}[*digit == '0']
	writeTestFile(t, fs, path, content)
	if _, err := tryOpenTestStore(fs, withKeys(testDataKey, nil)); !errors.As(err, new(*IdentityError)) {
		t.Errorf("Open returned %v", err)
	}
}

// A simulation gives every run the same Options.Rand.
func TestKeysAndSaltsIgnoreTheSeed(t *testing.T) {
	seen := map[string]bool{}
	for range 2 {
		fs := vfs.NewMem()
		s := openTestStore(t, fs, withKeys(testDataKey, nil), func(o *Options) { o.Rand = seededReader(1) })
		mustClose(t, s)
		secrets := []string{string(s.engine.dir.key[:]), s.engine.dir.identity.Load().SealedKey[:12]} // the nonce
		for _, content := range readTree(t, fs, "/data") {
			if strings.HasPrefix(content, fileMagic) {
				secrets = append(secrets, string((*fileHeader)([]byte(content)).salt()))
			}
		}
		for _, secret := range secrets {
			if seen[secret] {
				t.Errorf("%x was chosen twice", secret)
			}
			seen[secret] = true
		}
	}
}

func TestSealedRecordsSurviveWipe(t *testing.T) {
	type wipeFunc = func(vfs.FS, string, NodeID, map[string][]byte) error
	for name, wipe := range map[string]wipeFunc{"wipe": WipeKeeping, "set aside": SetAside} {
		t.Run(name, func(t *testing.T) {
			fs, records := vfs.NewMem(), map[string][]byte{canary: []byte("value")}
			s := openTestStore(t, fs, withKeys(testDataKey, nil))
			s.putCanary(t, 0, 10)
			mustClose(t, s)
			if err := wipe(fs, "/data/node", s.Identity().NodeID, records); err == nil {
				t.Fatal("records in plaintext were accepted")
			}
			must(t, wipe(fs, "/data/node", s.Identity().NodeID, s.SealRecords(records)))
			checkEncrypted(t, fs)
			checkRefusesKeys(t, fs, nil, otherDataKey)

			s = openTestStore(t, fs, withKeys(testDataKey, nil))
			if value, err := s.Meta(canary); string(value) != "value" || err != nil {
				t.Errorf("the new node has the record %q, %v", value, err)
			}
			mustClose(t, s)
			checkEncrypted(t, fs)
		})
	}
}

func TestSetAsideDataKeepsItsKey(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs, withKeys(testDataKey, nil))
	s.putCanary(t, 0, 10)
	mustClose(t, s)
	must(t, SetAside(fs, "/data/node", s.Identity().NodeID, s.SealRecords(nil)))
	for range 2 { // before and after the new node's first start
		if _, err := tryOpenTestStore(fs, withKeys(otherDataKey, testDataKey)); err == nil || !strings.Contains(err.Error(), SetAsideDir) {
			t.Fatalf("a change of the key returned %v", err)
		}
		mustClose(t, openTestStore(t, fs, withKeys(testDataKey, nil)))
	}
	s = openTestStore(t, fs, withKeys(testDataKey, nil), func(o *Options) { o.Dir += "/" + SetAsideDir })
	s.checkCanaries(t, 1, 10)
}

// An inspection creates the new node's database, and moves the records there.
func TestInspectionAfterWipeKeepsRecordsEncrypted(t *testing.T) {
	for _, keys := range []func(*Options){withKeys(testDataKey, nil), withKeys(otherDataKey, testDataKey)} {
		fs := vfs.NewMem()
		s := openTestStore(t, fs, withKeys(testDataKey, nil))
		mustClose(t, s)
		must(t, WipeKeeping(fs, "/data/node", s.Identity().NodeID, s.SealRecords(map[string][]byte{canary: []byte("value")})))
		mustClose(t, openTestStore(t, fs, keys, func(o *Options) { o.KeepEncryption = true }))
		checkEncrypted(t, fs)
		checkRefusesKeys(t, fs, nil, otherDataKey)
		if value, err := openTestStore(t, fs, withKeys(testDataKey, nil)).Meta(canary); string(value) != "value" || err != nil {
			t.Errorf("the new node has the record %q, %v", value, err)
		}
	}
}
