package rows

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"regexp"
	"unicode/utf16"
	"unicode/utf8"

	"golang.org/x/text/transform"
)

// unsupportedFormats lists the magic numbers of formats that the user must convert first.
var unsupportedFormats = []struct{ magic, name string }{
	{"PK\x03\x04", "a zip archive or a workbook: extract it, or save it as CSV"},
	{"\xfd7zXZ\x00", "compressed with xz: decompress it first"},
	{"\x04\x22\x4d\x18", "compressed with lz4: decompress it first"},
	{"7z\xbc\xaf\x27\x1c", "a 7z archive: extract it first"},
	{"\xd0\xcf\x11\xe0", "an Excel workbook: save it as CSV"},
	{"PGCOPY\n\xff", "in the binary format of PostgreSQL's COPY: " + postgresExportHint},
	{"PGDMP\x01", "an archive of pg_dump: convert it with pg_restore --data-only --table TABLE --file FILE"},
	{"\xff\xfe\x00\x00", "in UTF-32: convert it to UTF-8 with iconv"},
	{"\x00\x00\xfe\xff", "in UTF-32: convert it to UTF-8 with iconv"},
}

// The magic numbers of these formats are letters that could also start a CSV header, so the patterns
// include the bytes that follow: a bzip2 block or end marker, and the binary data of a Parquet file.
var (
	bzip2Header   = regexp.MustCompile(`^BZh[1-9](1AY&|\x17rE8)`)
	parquetHeader = regexp.MustCompile(`^PAR1[\x00-\x08\x0e-\x1f]`)
)

// NewTextReader returns the content of a text file, decompressed and in UTF-8 without a byte order mark.
func NewTextReader(file io.Reader) (io.Reader, error) {
	text, _, err := decodeText(bufio.NewReader(file), 0, maxZstdWindow)
	return text, err
}

// decodeText decompresses a file and converts it to UTF-8 without a byte order mark. changed
// reports whether the text differs from the file's bytes. layers is the number of compression
// layers that have already been removed.
func decodeText(in *bufio.Reader, layers int, maxWindow uint64) (text *bufio.Reader, changed bool, err error) {
	if layers > maxCompressionLayers {
		return nil, false, fmt.Errorf("the file has more than %d layers of compression: decompress it first",
			maxCompressionLayers)
	}
	head, err := in.Peek(8)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, false, fmt.Errorf("failed to read the file: %w", err)
	}
	for _, p := range unsupportedFormats {
		if bytes.HasPrefix(head, []byte(p.magic)) {
			return nil, false, fmt.Errorf("the file is %s", p.name)
		}
	}
	var decompressed io.Reader
	switch {
	case bzip2Header.Match(head):
		return nil, false, errors.New("the file is compressed with bzip2: decompress it first")
	case parquetHeader.Match(head):
		return nil, false, errors.New("the file is a Parquet file: save it as CSV or JSON first")
	case bytes.HasPrefix(head, []byte(gzipMagic)):
		decompressed = openGzip(in)
	case isZstd(head):
		if decompressed, err = openZstd(in, maxWindow); err != nil {
			return nil, false, err
		}
		maxWindow = maxNestedZstdWindow
	case bytes.HasPrefix(head, []byte("\xef\xbb\xbf")):
		if _, err := in.Discard(3); err != nil {
			return nil, false, err
		}
		return in, true, nil
	default:
		order, isUTF16 := detectUTF16(head)
		if !isUTF16 {
			return in, false, nil
		}
		if order.Uint16(head) == '\ufeff' {
			if _, err := in.Discard(2); err != nil {
				return nil, false, err
			}
		}
		return bufio.NewReaderSize(transform.NewReader(in, strictUTF16{order: order}), formatDetectionBytes), true, nil
	}
	text, _, err = decodeText(bufio.NewReaderSize(decompressed, formatDetectionBytes), layers+1, maxWindow)
	return text, true, err
}

// endsLinesWithCR reports whether the first line ends with a carriage return and no line feed.
// Spreadsheets use that terminator when they export for classic Mac OS. Line breaks inside quoted
// fields are ignored, because they may use either style.
func endsLinesWithCR(head []byte, quote byte) bool {
	head = bytes.TrimLeft(head, "\r\n")
	end, quoted := bytes.IndexAny(head, "\r\n"), false
	for i, c := range head {
		if c == quote {
			quoted = !quoted
		} else if !quoted && (c == '\r' || c == '\n') {
			end = i
			break
		}
	}
	return end >= 0 && !bytes.HasPrefix(bytes.TrimLeft(head[end:], "\r"), []byte("\n"))
}

// skipLines discards the first n lines.
func skipLines(text *bufio.Reader, n int, bareCR bool) error {
	for skipped := 0; skipped < n; {
		c, err := text.ReadByte()
		if errors.Is(err, io.EOF) {
			return fmt.Errorf("--skip-rows %d skips the whole file", n)
		}
		if err != nil {
			return fmt.Errorf("failed to read the file: %w", err)
		}
		if c == '\r' && bareCR {
			if next, _ := text.Peek(1); string(next) != "\n" {
				skipped++
			}
		} else if c == '\n' {
			skipped++
		}
	}
	return nil
}

// crToLF is a transformer that replaces carriage returns with line feeds.
type crToLF struct{ transform.NopResetter }

// Transform implements transform.Transformer.
func (crToLF) Transform(dst, src []byte, _ bool) (nDst, nSrc int, err error) {
	n := copy(dst, src)
	for i := range n {
		if dst[i] == '\r' {
			dst[i] = '\n'
		}
	}
	if n < len(src) {
		err = transform.ErrShortDst
	}
	return n, n, err
}

// detectUTF16 recognizes UTF-16 by its byte order mark. Without a mark, it assumes that the file
// starts with an ASCII character, which has one zero byte in UTF-16.
func detectUTF16(head []byte) (order binary.ByteOrder, isUTF16 bool) {
	switch {
	case len(head) < 2:
	case bytes.HasPrefix(head, []byte("\xff\xfe")), head[0] != 0 && head[1] == 0:
		return binary.LittleEndian, true
	case bytes.HasPrefix(head, []byte("\xfe\xff")), head[0] == 0 && head[1] != 0:
		return binary.BigEndian, true
	}
	return binary.LittleEndian, false
}

var errNotUTF16 = errors.New("the file appears to be UTF-16 but is truncated or has an unpaired surrogate")

// strictUTF16 converts UTF-16 to UTF-8, and rejects invalid input. The decoder of x/text, which package textfile
// uses, would replace that input with U+FFFD, and a valid row can contain U+FFFD too.
type strictUTF16 struct {
	transform.NopResetter
	order binary.ByteOrder
}

// Transform implements transform.Transformer.
func (d strictUTF16) Transform(dst, src []byte, atEOF bool) (nDst, nSrc int, err error) {
	for nSrc < len(src) {
		rest, size := src[nSrc:], 2
		if len(rest) >= 2 && utf16.IsSurrogate(rune(d.order.Uint16(rest))) {
			size = 4
		}
		if len(rest) < size && atEOF {
			return nDst, nSrc, errNotUTF16
		}
		if len(rest) < size {
			return nDst, nSrc, transform.ErrShortSrc
		}
		r := rune(d.order.Uint16(rest))
		if size == 4 {
			if r = utf16.DecodeRune(r, rune(d.order.Uint16(rest[2:]))); r == utf8.RuneError {
				return nDst, nSrc, errNotUTF16
			}
		}
		if len(dst)-nDst < utf8.RuneLen(r) {
			return nDst, nSrc, transform.ErrShortDst
		}
		nDst, nSrc = nDst+utf8.EncodeRune(dst[nDst:], r), nSrc+size
	}
	return nDst, nSrc, nil
}
