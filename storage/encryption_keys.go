package storage

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// DataKey is the operator's AES-256 key for a data directory. It encrypts no item itself, but seals a random key of
// the directory in the identity file. A change of the data key thus replaces one small file.
type DataKey [32]byte

// directoryKey is the key from which those of a directory's files are derived.
type directoryKey [32]byte

// The purpose of a sealed value is authenticated, so that one kind cannot stand in for the other.
const (
	sealsDirectoryKey = "starling directory key"
	sealsKeptRecords  = "starling kept records"
)

func (k *DataKey) aead() cipher.AEAD {
	// Neither call fails with a key of this size. The nonces come from crypto/rand.
	block, _ := aes.NewCipher(k[:])
	aead, _ := cipher.NewGCMWithRandomNonce(block)
	return aead
}

func (k *DataKey) seal(purpose string, plaintext []byte) []byte {
	return k.aead().Seal(nil, nil, plaintext, []byte(purpose))
}

// unseal returns the plaintext and the key that has sealed it, or nils if none has. It skips nil keys.
func unseal(purpose string, sealed []byte, keys ...*DataKey) ([]byte, *DataKey) {
	for _, k := range keys {
		if k == nil {
			continue
		}
		if plaintext, err := k.aead().Open(nil, nil, sealed, []byte(purpose)); err == nil {
			return plaintext, k
		}
	}
	return nil, nil
}

// DataKeyError indicates that a directory is encrypted, and that the given keys do not open it. It is no sign of
// damage: Open has read no encrypted file, and has changed nothing.
type DataKeyError struct {
	Dir string
	// IsMissing is set if no key was given.
	IsMissing bool
	// Expected is the fingerprint of the key that opens the directory, or empty if it is unknown. Given is that of
	// Options.DataKey.
	Expected, Given string
}

func (e *DataKeyError) Error() string {
	key := "its key"
	if e.Expected != "" {
		key = "the key that has the fingerprint " + e.Expected
	}
	if e.IsMissing {
		return fmt.Sprintf("storage: %s is encrypted, but no data key was given; the data is intact; "+
			"start the node with %s", e.Dir, key)
	}
	return fmt.Sprintf("storage: %s is encrypted with another data key than the given one (%s); the data is intact; "+
		"start the node with %s, or give that as the previous key to change it", e.Dir, e.Given, key)
}

// unsealWithOptions tries the data key, and then the previous one.
func unsealWithOptions(purpose string, sealed []byte, o Options) ([]byte, *DataKey, error) {
	plaintext, k := unseal(purpose, sealed, o.DataKey, o.PreviousDataKey)
	if k == nil {
		return nil, nil, &DataKeyError{Dir: o.Dir, IsMissing: o.DataKey == nil, Given: o.DataKey.fingerprint()}
	}
	return plaintext, k, nil
}

// unlock sets d.key if the directory is encrypted. It changes nothing, and must precede the first read of any other
// file, because with the wrong key they would all look corrupt. isCurrent reports whether o.DataKey has opened it.
func (d *directory) unlock(o Options) (isCurrent bool, _ error) {
	// After a wipe, only these records show which key is right. A new identity must not be sealed with another.
	kept, err := d.readKeptRecords()
	if sealed := kept.Records[sealedRecordsName]; err == nil && sealed != nil {
		_, d.keptRecordsKey, err = unsealWithOptions(sealsKeptRecords, sealed, o)
	}
	if err != nil {
		return false, err
	}
	r, err := d.readIdentity()
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil || r.SealedKey == "" {
		return false, err
	}
	plaintext, k, err := unsealWithOptions(sealsDirectoryKey, []byte(r.SealedKey), o)
	if refusal, ok := errors.AsType[*DataKeyError](err); ok {
		refusal.Expected = d.recordedFingerprint(r)
	}
	if err != nil {
		return false, err
	}
	d.key = new(directoryKey)
	copy(d.key[:], plaintext)
	return k == o.DataKey, nil
}

// sealKey makes o.DataKey the key that opens the directory. If the directory is not encrypted yet, it raises the
// format, so that from then on no start without the key succeeds.
func (d *directory) sealKey(o Options) error {
	if d.key == nil {
		d.key = new(directoryKey)
		_, _ = rand.Read(d.key[:]) // never fails
	}
	return d.updateIdentity(func(r *identityRecord) error {
		r.Format, r.SealedKey = max(r.Format, encryptedDirFormat), string(o.DataKey.seal(sealsDirectoryKey, d.key[:]))
		return nil
	})
}

// checkSetAsideKey returns an error if SetAsideDir holds data that key does not open. That data would stay in
// plaintext, or need a key that the operator is about to discard.
func (d *directory) checkSetAsideKey(key *DataKey) error {
	aside := d.aside()
	if has, err := aside.has(databaseDir); !has {
		return err
	}
	if r, err := aside.readIdentity(); err == nil {
		if _, k := unseal(sealsDirectoryKey, []byte(r.SealedKey), key); k != nil {
			return nil
		}
	}
	return fmt.Errorf("storage: cannot apply the data key while %s holds data that the key does not cover; "+
		"delete that directory or move it to another disk, or start the node as before", aside.path)
}

// sealedRecordsName names the only record that SealRecords returns.
const sealedRecordsName = "sealed"

// SealRecords prepares the records for WipeKeeping or SetAside. If the store is encrypted, it seals them with the
// data key, because the directory's key does not survive a wipe. It also works after Close.
func (s *Store) SealRecords(records map[string][]byte) map[string][]byte {
	if s.engine.dir.key == nil {
		return records
	}
	plaintext, _ := json.Marshal(records) // cannot fail for this type
	return map[string][]byte{sealedRecordsName: s.engine.opts.DataKey.seal(sealsKeptRecords, plaintext)}
}

// unsealRecords reverses SealRecords.
func unsealRecords(records map[string][]byte, o Options) (unsealed map[string][]byte, _ error) {
	if records[sealedRecordsName] == nil {
		return records, nil
	}
	plaintext, _, err := unsealWithOptions(sealsKeptRecords, records[sealedRecordsName], o)
	if err == nil {
		err = json.Unmarshal(plaintext, &unsealed)
	}
	return unsealed, err
}

// FS returns the file system for the files that other packages keep in the data directory. It encrypts them if
// the store is encrypted. Such a file can only be appended to, and only through the handle that created it.
func (d Disk) FS() vfs.FS { return withEncryption(d.store.engine.dir.fs, d.store.engine.dir.key) }
