package archive

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"io"

	"github.com/starling-db/starling/internal/base/keyfile"
)

// Key is an archive's encryption key. Its holder can read and forge every object, and nothing can
// be restored without it.
type Key [32]byte

// ErrInvalidKey is wrapped by the errors for a malformed key file.
var ErrInvalidKey error = keyfile.InvalidError(keyfile.Archive)

// NewKey generates a random key.
func NewKey(rand io.Reader) (k Key, err error) {
	_, err = io.ReadFull(rand, k[:])
	return k, err
}

// Text returns the contents of a key file.
func (k Key) Text() string { return keyfile.Archive.Text(k) }

// ParseKey parses the contents of a key file.
func ParseKey(text []byte) (Key, error) { return keyfile.Archive.Parse(text) }

// cipher derives the AES-GCM cipher of one object from the key, the object's name and its header.
// This authenticates both: no block decrypts under another name or header. The salt in the header
// gives two objects with the same name different keys.
func (k Key) cipher(name string, header []byte) (cipher.AEAD, error) {
	digest := sha256.Sum256(append([]byte(name+"\x00"), header...))
	objectKey, err := hkdf.Key(sha256.New, k[:], digest[:], "starling archive object", len(k))
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(objectKey)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCM(block)
}
