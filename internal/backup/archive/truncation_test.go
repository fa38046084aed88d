package archive

import (
	"bytes"
	"errors"
	"io"
	"testing"
	"testing/iotest"
)

func TestBrokenConnectionIsNotTruncation(t *testing.T) {
	object := sealedLogObject(t, "a", []Item{{Key: []byte("key")}})
	for _, end := range []error{io.EOF, io.ErrUnexpectedEOF} {
		for length := range int64(len(object)) {
			o, err := testKey.Open("a", func(at, size int64) (io.ReadCloser, error) {
				part := io.NewSectionReader(bytes.NewReader(object[:length]), at, size)
				if at+size <= length || at == 0 && length == int64(len(object))-1 { // lets the header be read
					return io.NopCloser(part), nil
				}
				return io.NopCloser(io.MultiReader(part, iotest.ErrReader(end))), nil
			})
			if err == nil {
				for _, err = range o.Items(0, o.NumBlocks()) {
				}
			}
			if err == nil || errors.As(err, new(*DamagedError)) != (end == io.EOF) {
				t.Errorf("%v after %d bytes: %v", end, length, err)
			}
		}
	}
}
