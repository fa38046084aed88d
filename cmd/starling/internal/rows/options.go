package rows

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Options describe a file. With the zero value, Open detects the format and quoting from the
// content. Open rejects an option that does not apply to the file's format.
type Options struct {
	Format Format
	// DynamoDBTable names the table that the rows are for, if any. Each item in the output of a scan
	// and each request in a batch-write-item file is then a row. Text that does not look like JSON is
	// read as JSON Lines instead of CSV or TSV.
	DynamoDBTable string
	// Delimiter is the character that separates the fields of CSV. If it is empty, Open detects it.
	Delimiter string
	// Quotes applies to CSV and TSV.
	Quotes QuoteMode
	// QuoteChar is the ASCII character that encloses fields instead of the quotation mark. It implies QuotesCSV.
	QuoteChar string
	// Escapes applies to CSV and TSV. JSON accepts EscapesPostgres, EscapesMySQL and EscapesNone.
	Escapes EscapeMode
	// Null, unless it is nil, is the text of an unquoted CSV or TSV field that represents a null. It is
	// compared before escapes are decoded.
	Null *string
	// Columns names the columns of a CSV or TSV file that has no header.
	Columns []string
	// SkipLines is the number of lines to ignore at the start of the file.
	SkipLines int
	// SkipLinesSet means that the user chose SkipLines, even if it is zero. With Columns, the next line is
	// then a row even if it resembles a header.
	SkipLinesSet bool
	// AllowPartial turns each IncompleteError into a warning, and accepts a last row that may have been cut off.
	AllowPartial bool
	// KeyFields are fields that every row should have. Open uses them to recognize the header line
	// and its delimiter.
	KeyFields []string
}

// Validate returns an error if Delimiter, QuoteChar or Null is invalid or contradicts another option.
func (o Options) Validate() error {
	switch d := o.Delimiter; {
	case d == "":
	case !utf8.ValidString(d) || utf8.RuneCountInString(d) != 1 || strings.ContainsAny(d, "\r\n\x00"):
		return fmt.Errorf("invalid --delimiter %q: must be one character other than a line break", d)
	case d == o.quote(), d == `\` && o.Escapes.decodes():
		return fmt.Errorf("invalid --delimiter %q: that character quotes or escapes fields", d)
	case o.Format == TSV && d != "\t":
		return fmt.Errorf("--format tsv contradicts --delimiter %q: omit --format", d)
	}
	switch q := o.QuoteChar; {
	case q == "":
	case len(q) != 1 || q[0] >= utf8.RuneSelf || q == `\` || !unicode.In(rune(q[0]), unicode.P, unicode.S):
		return fmt.Errorf("invalid --quote-char %q: must be one ASCII punctuation mark other than a backslash", q)
	case o.Delimiter == "" && strings.Contains(strings.Join(delimiters, ""), q):
		return fmt.Errorf("--quote-char %q requires --delimiter, because that character could be the delimiter", q)
	case o.Quotes == QuotesNone:
		return errors.New("--quote-char contradicts --quotes none: omit one of them")
	}
	if o.Null != nil && strings.ContainsAny(*o.Null, "\r\n"+o.Delimiter) {
		return fmt.Errorf("invalid --null %q: must not contain a line break or the delimiter", *o.Null)
	}
	return nil
}

// tableFlag returns the flag of an option that is set and does not apply to JSON, or "".
func (o Options) tableFlag() string {
	switch {
	case o.Quotes != QuotesAuto:
		return "--quotes"
	case o.QuoteChar != "":
		return "--quote-char"
	case o.Delimiter != "":
		return "--delimiter"
	case o.Null != nil:
		return "--null"
	case len(o.Columns) > 0:
		return "--columns"
	case o.Escapes.decodes() && !o.Escapes.isDump():
		return "--escapes " + string(o.Escapes)
	}
	return ""
}

func (o Options) quote() string { return cmp.Or(o.QuoteChar, `"`) }

func (o Options) dialect(delimiter string) dialect {
	d := dialect{delimiter: delimiter, quote: o.quote(), quoted: o.Quotes != QuotesNone, escaped: o.Escapes.decodes()}
	// A dump has quotes only if MySQL wrote it with ENCLOSED BY.
	if o.Escapes.isDump() && o.Quotes != QuotesCSV {
		d.quoted, d.rowTerminators = false, []string{"\r\n", "\n", "\r"}
	}
	return d
}

// nullText returns the text of an unquoted field that represents a null, or nil.
func (o Options) nullText() *string {
	if o.Null == nil && o.Escapes == EscapesMySQL && o.Quotes == QuotesCSV {
		return new(nullWord) // as LOAD DATA does
	}
	return o.Null
}
