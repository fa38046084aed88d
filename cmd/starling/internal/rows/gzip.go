package rows

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"errors"
	"io"
)

const gzipMagic = "\x1f\x8b"

// bgzipExtra starts the extra field that bgzip writes: the ID and length of its subfield.
const bgzipExtra = "BC\x02\x00"

var (
	errAfterGzip  = errors.New("not a gzip member")
	errNoBgzipEnd = errors.New("no end-of-file block")
)

// gzipReader reads a gzip file one member at a time. The multistream mode of compress/gzip would take a bgzip file
// that is cut between two members for a complete one. Only the final, empty member shows that it is.
type gzipReader struct {
	in       *bufio.Reader
	member   gzip.Reader
	inMember bool
	hasData  bool // the current or last member is not empty
}

// Read implements io.Reader.
func (g *gzipReader) Read(p []byte) (n int, err error) {
	for n == 0 && err == nil && len(p) > 0 {
		if !g.inMember {
			err = g.startMember()
			continue
		}
		if n, err = g.member.Read(p); errors.Is(err, io.EOF) {
			g.inMember, err = false, nil
		}
		g.hasData = g.hasData || n > 0
	}
	return n, err
}

// startMember returns io.EOF at the end of a complete file.
func (g *gzipReader) startMember() error {
	c, err := g.in.ReadByte()
	for err == nil && c == 0 { // the gzip command accepts padding too
		c, err = g.in.ReadByte()
	}
	switch {
	case errors.Is(err, io.EOF) && g.hasData && bytes.HasPrefix(g.member.Extra, []byte(bgzipExtra)):
		return errNoBgzipEnd
	case err != nil:
		return err
	case c != gzipMagic[0]:
		return errAfterGzip
	}
	_ = g.in.UnreadByte() // cannot fail after ReadByte
	g.inMember, g.hasData = true, false
	err = g.member.Reset(g.in)
	g.member.Multistream(false)
	return err
}
