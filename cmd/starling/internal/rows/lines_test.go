package rows

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"strings"
	"testing"
)

// FuzzLines compares the reader with bytes.Split.
func FuzzLines(f *testing.F) {
	f.Add([]byte(""), 10)
	f.Add([]byte("a\nb\r\n\n\xff\x00"), 10)
	f.Add([]byte("long line\nshort\n"), 5)
	f.Add([]byte("\n"), 0)
	f.Fuzz(func(t *testing.T, in []byte, limit int) {
		if limit < 0 || limit > len(in)+1 {
			return
		}
		want := bytes.Split(in, []byte("\n"))
		if len(want[len(want)-1]) == 0 {
			want = want[:len(want)-1]
		}
		l := newLineReader(bufio.NewReader(bytes.NewReader(in)), 0, 0)
		l.maxLineBytes = limit
		for i, line := range want {
			got, err := l.next()
			if len(line) > limit {
				if !errors.Is(err, errRowTooLong) {
					t.Fatalf("line %d of %d bytes: %v", i+1, len(line), err)
				}
				continue
			}
			if err != nil || !bytes.Equal(got, line) || l.lineNumber != i+1 {
				t.Fatalf("line %d: %q, %v, want %q", l.lineNumber, got, err, line)
			}
		}
		if _, err := l.next(); !errors.Is(err, io.EOF) || l.offset != int64(len(in)) {
			t.Fatalf("at the end: %v, offset %d of %d", err, l.offset, len(in))
		}
	})
}

// Lines longer than the reader's buffer are reassembled.
func TestLongLines(t *testing.T) {
	long := strings.Repeat("x", 3<<20)
	l := newLineReader(bufio.NewReader(strings.NewReader(long+"\nshort")), 7, 100)
	if got, err := l.next(); err != nil || string(got) != long || l.lineNumber != 8 ||
		l.offset != int64(101+len(long)) {
		t.Fatalf("%d bytes, %v, line %d, offset %d", len(got), err, l.lineNumber, l.offset)
	}
	if got, err := l.next(); err != nil || string(got) != "short" {
		t.Fatalf("%q, %v", got, err)
	}
}
