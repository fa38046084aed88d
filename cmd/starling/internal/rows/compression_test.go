package rows

import (
	"compress/gzip"
	"encoding/binary"
	"hash/crc32"
	"io"
	"strings"
	"testing"
)

const skippableFrame = "\x5e\x2a\x4d\x18\x02\x00\x00\x00ab"

func gzipMember(t *testing.T, text string, header gzip.Header) string {
	return compressWith(t, func(w io.Writer) io.WriteCloser {
		z := gzip.NewWriter(w)
		z.Header = header
		return z
	}, text)
}

// zstdFrame returns a frame with the given header fields and one uncompressed block.
func zstdFrame(header, text string) string {
	return "\x28\xb5\x2f\xfd" + header + string(binary.LittleEndian.AppendUint32(nil, uint32(len(text))<<3|1)[:3]) + text
}

func TestCompressedFiles(t *testing.T) {
	const text = "id,name\n1,a\n"
	gz := func(text string) string { return gzipMember(t, text, gzip.Header{}) }
	bgzip := func(text string) string { return gzipMember(t, text, gzip.Header{Extra: []byte("BC\x02\x00..")}) }
	zst := func(text string) string { return zstdFrame("\x00\x00", text) }
	whole, long, names := gz(text), strings.Repeat("x", 600), []string{"a"}
	header := whole[:3] + "\x02" + whole[4:10]
	headerCRC := string(binary.LittleEndian.AppendUint16(nil, uint16(crc32.ChecksumIEEE([]byte(header)))))
	for name, c := range map[string]tableCase{
		"members":          {file: gz("") + gz(text[:3]) + gz(text[3:]) + gz(""), names: names},
		"padding":          {file: gz(text[:3]) + "\x00" + gz(text[3:]) + strings.Repeat("\x00", 512), names: names},
		"long fields":      {file: gzipMember(t, text, gzip.Header{Name: long, Comment: long, Extra: []byte(long)}), message: "gzip -d"},
		"header CRC":       {file: header + headerCRC + whole[10:], names: names},
		"wrong header CRC": {file: header + "xx" + whole[10:], message: "is corrupt"},
		"wrong CRC":        {file: whole[:len(whole)-8] + "xxxx" + whole[len(whole)-4:], names: names, message: "is corrupt"},
		"wrong size":       {file: whole[:len(whole)-1] + "x", names: names, message: "is corrupt"},
		"after gzip":       {file: whole + "2,b\n", names: names, message: "other data after its end"},
		"reserved flag":    {file: whole[:3] + "\x80" + whole[4:], names: names}, // as in release 0.5
		"bgzip":            {file: bgzip(text) + bgzip(""), names: names},
		"bgzip, then gzip": {file: bgzip(text[:3]) + bgzip("") + gz(text[3:]), names: names},
		"cut bgzip":        {file: bgzip(text + "2,par"), names: names, message: "is truncated"},
		"cut in a member":  {file: whole + whole[:1], names: names, message: "is truncated"},
		"empty gzip":       {file: gz("")},

		"frames":         {file: skippableFrame + zst(text[:3]) + skippableFrame + zst(text[3:]) + skippableFrame, names: names},
		"empty zstd":     {file: skippableFrame + zst("")},
		"after zstd":     {file: zst(text) + "2,b\n", names: names, message: "other data after its end"},
		"large window":   {file: zstdFrame("\x00\xa8", text), message: "zstd -d --long=31"},
		"large segment":  {file: zstdFrame("\xa0\x01\x00\x00\x08", text), message: "zstd -d --long=31"},
		"cut in a magic": {file: zst(text) + "\x28\xb5", names: names, message: "is truncated"},
		"dictionary":     {file: zstdFrame("\x01\x00\x07", text), message: "zstd -d -D"},
	} {
		c.check(t, name)
	}
}

func TestTruncatedCompressedFiles(t *testing.T) {
	header := gzip.Header{Name: "name", Extra: []byte("extra")}
	for _, text := range []string{"id,name\n1,abc\n", `{"name":"abc"}` + "\n", `[{"name":"abc"}]`} {
		frame := zstdFrame("\x00\x00", text)
		for _, file := range []string{gzipMember(t, text, header), frame, gzipMember(t, frame, header)} {
			for size := 4; size < len(file); size++ {
				names, messages := readNames(t, strings.NewReader(file[:size]), Options{})
				if !strings.Contains(messages, "file is truncated") {
					t.Errorf("%q: got the messages %q", file[:size], messages)
				}
				if len(names) > 0 && names[0] != "abc" {
					t.Errorf("%q: got the partial value %q", file[:size], names[0])
				}
			}
		}
	}
}
