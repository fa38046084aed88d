package storage

import (
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/internal/base/keyfile"
)

// fingerprintFile names the data key that opens the directory, for the error about a wrong key. It is not a part of
// the identity file, because release 0.8 rejects unknown lines there.
//
// That release changes the key without updating this file, and so does a process that crashes. The file therefore
// holds the checksum of the sealed key that it describes, and is ignored unless that matches.
const (
	fingerprintFile   = identityFile + ".fingerprint"
	fingerprintFormat = "format: 1\nsealed-key-checksum: %08x\nfingerprint: %x\n"
)

// fingerprint returns what starling data-key has printed for the key, or "" for nil.
func (k *DataKey) fingerprint() string {
	if k == nil {
		return ""
	}
	return keyfile.Fingerprint(keyfile.Key(*k))
}

func encodeFingerprint(r identityRecord, fingerprint []byte) string {
	return fmt.Sprintf(fingerprintFormat, crc32.Checksum([]byte(r.SealedKey), castagnoli), fingerprint)
}

// recordedFingerprint returns the fingerprint of the data key that has sealed r's key, or "" if it is unknown.
func (d *directory) recordedFingerprint(r identityRecord) string {
	text, err := readFile(d.fs, d.fs.PathJoin(d.path, fingerprintFile), maxIdentityFileBytes)
	var checksum uint32
	var fingerprint []byte
	if err == nil {
		_, err = fmt.Sscanf(string(text), fingerprintFormat, &checksum, &fingerprint)
	}
	if err != nil || string(text) != encodeFingerprint(r, fingerprint) {
		return ""
	}
	return hex.EncodeToString(fingerprint)
}

// recordFingerprint notes that key opens the directory. The next start repeats a write that has failed or was torn.
func (d *directory) recordFingerprint(key *DataKey) error {
	r := *d.identity.Load()
	if d.recordedFingerprint(r) == key.fingerprint() {
		return nil
	}
	f, err := d.fs.Create(d.fs.PathJoin(d.path, fingerprintFile), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	fingerprint, _ := hex.DecodeString(key.fingerprint())
	_, err = f.Write([]byte(encodeFingerprint(r, fingerprint)))
	return errors.Join(err, f.Sync(), f.Close(), syncDir(d.fs, d.path))
}
