package archive

import (
	"errors"
	"fmt"
	"io"
)

// MarkerName is the name of the object that identifies an archive. Decrypting it verifies the key.
const MarkerName = "archive"

// NewMarker returns the contents of a new marker object.
func (k Key) NewMarker(rand io.Reader) (object io.Reader, size int64, err error) {
	return k.Seal(MarkerName, rand, []byte("starling"), Blocks{})
}

// ErrWrongKey indicates that the archive was created with a different key.
var ErrWrongKey = errors.New("the archive was created with a different key")

// CheckMarker reads the marker. The error matches ErrWrongKey if k does not decrypt it.
func CheckMarker(k Key, read ReadFunc) error {
	_, err := k.Open(MarkerName, read)
	if errors.Is(err, ErrDecrypt) {
		return fmt.Errorf("%w: %w", ErrWrongKey, err)
	}
	return err
}
