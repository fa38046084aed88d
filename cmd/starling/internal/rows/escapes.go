package rows

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"
)

// EscapeMode specifies how backslashes are interpreted in a CSV or TSV file.
//
// Cassandra's COPY TO passes text through two encoders. The formatter of cqlsh doubles backslashes
// and writes control characters as \n or \x00. Python's CSV writer then writes a quotation mark as
// \". Up to Python 3.9, that writer quotes a field that has a backslash. Since 3.10, it doubles every
// backslash again instead.
type EscapeMode string

const (
	// EscapesUnset reads a file like EscapesNone, but warns if the file seems to have escapes.
	EscapesUnset EscapeMode = ""
	// EscapesNone treats backslashes as ordinary text.
	EscapesNone EscapeMode = "none"
	// EscapesBackslash decodes one level of escapes: \\ is a backslash, and \n is a line feed.
	EscapesBackslash EscapeMode = "backslash"
	// EscapesDouble decodes two levels: \\\\ is a backslash, and \\n is a line feed.
	EscapesDouble EscapeMode = "double"
	// EscapesCassandra selects EscapesBackslash or EscapesDouble from the output of COPY TO.
	EscapesCassandra EscapeMode = "cassandra"
	// EscapesPostgres reads the text format of PostgreSQL's COPY.
	EscapesPostgres EscapeMode = "postgres"
	// EscapesMySQL reads the format of MySQL's SELECT INTO OUTFILE.
	EscapesMySQL EscapeMode = "mysql"
)

var errLastBackslash = errors.New("the field ends with an unescaped backslash")

// ParseEscapeMode parses the value of --escapes.
func ParseEscapeMode(s string) (EscapeMode, error) {
	if m := EscapeMode(s); m == EscapesUnset || m == EscapesNone || m.decodes() {
		return m, nil
	}
	return EscapesUnset, fmt.Errorf("invalid escape style %q: must be cassandra, postgres, mysql, backslash, double or none", s)
}

func (m EscapeMode) decodes() bool {
	return m == EscapesBackslash || m == EscapesDouble || m == EscapesCassandra || m.isDump()
}

// decode replaces the escapes in a field. EscapesCassandra decodes one level. A null becomes "".
// A backslash can protect the characters in punctuation.
func (m EscapeMode) decode(field, punctuation string) (string, error) {
	switch {
	case m != EscapesDouble && field == nullMarker:
		return "", nil
	case m.isDump():
		return m.unescapeDump(field)
	case m != EscapesDouble:
		return unescape(field, `\"'`+punctuation, true)
	}
	formatted, err := unescape(field, `\"`+punctuation, false)
	if err != nil {
		return "", err
	}
	return unescape(formatted, `\`, true)
}

// unescape removes one level of escapes. Each character in literals represents itself after a
// backslash. If codes is set, unescape also accepts \n, \r, \t, \xHH, \uHHHH and \UHHHHHHHH.
func unescape(s, literals string, codes bool) (string, error) {
	if !strings.Contains(s, `\`) {
		return s, nil
	}
	var b strings.Builder
	for {
		i := strings.IndexByte(s, '\\')
		if i < 0 {
			return b.String() + s, nil
		}
		b.WriteString(s[:i])
		s = s[i:]
		c, size := utf8.DecodeRuneInString(s[1:])
		switch {
		case size == 0:
			return "", errLastBackslash
		case strings.ContainsRune(literals, c):
			b.WriteString(s[1 : 1+size])
			s = s[1+size:]
		case codes && strings.ContainsRune("nrtxuU", c):
			code, _, rest, err := strconv.UnquoteChar(s, 0)
			if err != nil {
				return "", fmt.Errorf("invalid character code after a backslash: %.9q", s[1:])
			}
			b.WriteRune(code) // as in Python, \xHH is a code point rather than a byte
			s = rest
		default:
			return "", fmt.Errorf("invalid escape: a backslash is followed by %q", c)
		}
	}
}

// cut is like bytes.Cut, but ignores an escaped separator. It leaves the escapes in place.
func (d dialect) cut(text, separator []byte) (before, after []byte, found bool) {
	if !d.escaped {
		return bytes.Cut(text, separator)
	}
	for i := 0; i < len(text); i++ {
		if text[i] == '\\' {
			i++
		} else if bytes.HasPrefix(text[i:], separator) {
			return text[:i], text[i+len(separator):], true
		}
	}
	return text, nil, false
}

// punctuation returns the characters that separate and enclose fields.
func (d dialect) punctuation() string { return d.delimiter + d.quote }

// decodeFields replaces the escapes in r.fields, if the table has escapes.
func (t *tableReader) decodeFields(r record) (err error) {
	if !t.dialect.escaped {
		return nil
	}
	for i, field := range r.fields {
		if r.fields[i], err = t.escapes.decode(field, t.dialect.punctuation()); err != nil {
			return fmt.Errorf("field %d: %w; check that --escapes matches the file", i+1, err)
		}
	}
	return nil
}

// decodable reports whether all escapes in r are valid in mode m.
func (m EscapeMode) decodable(r record, punctuation string) bool {
	return !slices.ContainsFunc(r.fields, func(field string) bool {
		_, err := m.decode(field, punctuation)
		return err != nil
	})
}

// dependsOnEscapeLevels reports whether r has an escape other than \", which is the same in both of
// Cassandra's styles.
func dependsOnEscapeLevels(r record) bool {
	return slices.ContainsFunc(r.fields, func(field string) bool {
		return strings.Count(field, `\`) > strings.Count(field, `\"`)
	})
}

// decideEscapes resolves EscapesCassandra from the next formatDetectionBytes bytes, without consuming
// them.
func (t *tableReader) decideEscapes() error {
	var once, twice bool // the evidence for each style
	for off := 0; off < formatDetectionBytes; {
		r, err := t.input.peekRecord(off, t.dialect, maxRowBytes)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}
		if !r.malformed {
			// Quotes show nothing if another program has saved the file with every field quoted.
			quotedByOldPython := r.quotedForBackslash && !r.quotedNeedlessly
			once = once || quotedByOldPython || !EscapesDouble.decodable(r, t.dialect.punctuation())
			twice = twice || r.hasBareBackslash
		}
		off = r.end
	}
	line := t.input.consumedLines + 1
	switch {
	case once && !twice:
		t.escapes = EscapesBackslash
	case twice && !once:
		t.escapes = EscapesDouble
		t.warn(fmt.Sprintf(`line %d: the backslashes are read as escaped twice, as cqlsh writes them on Python 3.10 `+
			`or later; use --escapes backslash if \\ represents one backslash`, line))
	default:
		return fmt.Errorf("line %d: the backslashes are ambiguous; use --escapes double if cqlsh ran on "+
			"Python 3.10 or later, or --escapes backslash otherwise", line)
	}
	return nil
}

// windowsPath matches the start of a path such as C:\temp, which has valid escapes only by chance.
var windowsPath = regexp.MustCompile(`\b[A-Za-z]:\\[^\\]`)

// suspectEscapes returns a warning if --escapes is not set and the next record, whose first line is
// text, seems to have escapes.
func (t *tableReader) suspectEscapes(text []byte) string {
	if t.escapes != EscapesUnset || bytes.IndexByte(text, '\\') < 0 || windowsPath.Match(text) {
		return ""
	}
	d := t.dialect
	d.escaped = true
	r, err := t.input.peekRecord(0, d, 0)
	if err != nil || r.malformed || r.hasEscapedQuote || !EscapesBackslash.decodable(r, d.punctuation()) {
		return ""
	}
	t.escapes = EscapesNone // one warning is enough
	return fmt.Sprintf("line %d seems to have backslash escapes, which are not decoded; use --escapes none "+
		"if backslashes are part of the text, as in PostgreSQL's CSV and the output of psql -A or mysql --raw; "+
		"--escapes postgres or --escapes mysql for COPY without CSV, INTO OUTFILE or mysql --batch; "+
		"--escapes cassandra for a file from cqlsh; or --escapes backslash for other escaped files", t.input.consumedLines+1)
}
