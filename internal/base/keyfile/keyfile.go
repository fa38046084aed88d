// Package keyfile reads and creates the files that hold an operator's keys. A key file has one line: a prefix that
// names the kind of key, the key in hexadecimal, and eight more digits that detect typos.
package keyfile

import (
	"bytes"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/starling-db/starling/internal/base/textfile"
)

// Key is a 256-bit key.
type Key = [32]byte

// Kind is the purpose of a key. A file of one kind is not accepted as another.
type Kind string

// The kinds of keys.
const (
	Archive Kind = "archive"
	Data    Kind = "data"
)

// InvalidError is wrapped by the errors for a malformed key file of its kind.
type InvalidError Kind

func (e InvalidError) Error() string { return "invalid " + string(e) + " key" }

func (k Kind) prefix() string { return "starling-" + string(k) + "-key-1-" }

func checksum(key Key) []byte {
	sum := sha256.Sum256(key[:])
	return sum[:4]
}

// Fingerprint identifies a key without revealing it.
func Fingerprint(key Key) string {
	sum := sha256.Sum256(append([]byte("starling key fingerprint"), key[:]...))
	return hex.EncodeToString(sum[:8])
}

// Text returns the contents of a key file.
func (k Kind) Text(key Key) string {
	return k.prefix() + hex.EncodeToString(append(key[:], checksum(key)...)) + "\n"
}

// Parse parses the contents of a key file, in any encoding of package textfile. It ignores surrounding white space.
// Its errors never quote the text.
func (k Kind) Parse(text []byte) (key Key, _ error) {
	text, err := textfile.Decode(text)
	if err != nil {
		return key, fmt.Errorf("%w: %w", InvalidError(k), err)
	}
	digits, ok := bytes.CutPrefix(bytes.TrimSpace(text), []byte(k.prefix()))
	if !ok {
		return key, fmt.Errorf("%w: the key file must start with %q", InvalidError(k), k.prefix())
	}
	raw, err := hex.DecodeString(string(digits))
	if size := len(key) + len(checksum(key)); err != nil || len(raw) != size {
		return key, fmt.Errorf("%w: expected %d hex digits after %q", InvalidError(k), 2*size, k.prefix())
	}
	if key = Key(raw); !bytes.Equal(raw[len(key):], checksum(key)) {
		return Key{}, fmt.Errorf("%w: checksum mismatch; check the key for a mistyped digit", InvalidError(k))
	}
	return key, nil
}

// Read returns the key in a file.
func (k Kind) Read(path string) (Key, error) {
	text, err := ReadFile(path)
	if err != nil {
		return Key{}, err
	}
	key, err := k.Parse(text)
	if err != nil {
		err = fmt.Errorf("%s: %w", path, err)
	}
	return key, err
}

// ReadOrCreate is like Read. If the file does not exist, it saves a random key there, which only the owner can read.
func (k Kind) ReadOrCreate(path string) (key Key, created bool, err error) {
	if key, err = k.Read(path); !errors.Is(err, fs.ErrNotExist) {
		return key, false, err
	}
	_, _ = rand.Read(key[:]) // never fails
	f, err := os.OpenFile(path, os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return key, false, err
	}
	_, err = f.WriteString(k.Text(key))
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return key, false, errors.Join(err, os.Remove(path))
	}
	// A key that a power loss takes back would take everything with it that it has encrypted by then.
	if dir, err := os.Open(filepath.Dir(path)); err == nil {
		_ = dir.Sync() // not every system can sync a directory
		_ = dir.Close()
	}
	return key, true, nil
}
