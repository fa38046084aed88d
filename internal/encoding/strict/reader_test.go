package strict

import (
	"errors"
	"testing"
)

var errSentinel = errors.New("not it")

func TestReaderKeepsItsFirstError(t *testing.T) {
	for name, c := range map[string]struct {
		b      []byte
		offset int
	}{
		"cut short":         {[]byte{1}, 1},
		"overlong varint":   {[]byte{1, 0x80, 0}, 1},
		"below the minimum": {[]byte{1, 1}, 1},
		"above the maximum": {[]byte{1, 9}, 1},
		"too few bytes":     {[]byte{1, 3, 7}, 2},
		"trailing bytes":    {[]byte{1, 2, 7, 7, 7}, 4},
	} {
		r := Reader{B: c.b, Sentinel: errSentinel}
		r.Byte("first")
		r.Bytes("rest", int(r.Uvarint("length", 2, 8)))
		r.ExpectEOF()
		r.Fail("something else")
		e, ok := errors.AsType[*Error](r.Err)
		if !ok || !errors.Is(r.Err, errSentinel) || e.Offset != c.offset {
			t.Errorf("%s: %v", name, r.Err)
		}
		if r.Byte("more") != 0 || r.Uvarint("more", 0, 9) != 0 || r.Bytes("more", 1) != nil {
			t.Errorf("%s: the reader returned data after an error", name)
		}
	}
}
