package rows

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
)

// This file recognizes the output of psql, mysql and the dump programs that is neither a table nor JSON.

const (
	postgresExportHint = `export the table with \copy TABLE TO FILE CSV HEADER, and use ` + postgresCSVFlags
	mysqlExportHint    = "export the table with mysql --batch, and use --escapes mysql --null NULL"
	jsonExportHint     = "export JSON with psql -At or mysql -N --raw"
)

// otherOutputs identifies files by their first line.
var otherOutputs = []struct {
	firstLine   *regexp.Regexp
	description string
}{
	{regexp.MustCompile(`^\+-{3,}(\+-+)*\+$`), "a table with borders: " + mysqlExportHint + "; for PostgreSQL, " + postgresExportHint},
	{regexp.MustCompile(`^\*+ 1\. row \*+$`), "the vertical output of mysql: " + mysqlExportHint},
	{regexp.MustCompile(`^-\[ RECORD 1 \]`), "the expanded output of psql: " + postgresExportHint},
	{regexp.MustCompile(`^<\?xml `), "XML: save it as CSV or JSON; for MySQL, " + mysqlExportHint},
	{regexp.MustCompile(`(?i)^<table border=`), "HTML: " + postgresExportHint + "; for MySQL, " + mysqlExportHint},
	{regexp.MustCompile(`^(/\*M?!\d{5}|-- (MySQL|MariaDB) dump )`), "an SQL script from mysqldump: " + mysqlExportHint},
}

var (
	// quotedJSON matches a JSON value that is the only field of a CSV row.
	quotedJSON = regexp.MustCompile(`^"\[?\{""([^"]|"")*"?$`)
	// headerRule matches the line below the header of psql's aligned table.
	headerRule = regexp.MustCompile(`^-{3,}(\+-+)*$`)
	// copyStatement matches the line that precedes a table's rows in the output of pg_dump.
	copyStatement = regexp.MustCompile(`^COPY (.+?) \((.+)\) FROM stdin;$`)
	// psqlFooter matches the line with which psql ends a result.
	psqlFooter = regexp.MustCompile(`^\((\d{1,18}) rows?\)$`)
)

// rejectOtherOutput returns an error with advice if the file is recognizably not CSV or TSV.
func rejectOtherOutput(w *lookaheadBuffer, o Options) error {
	first, next, err := w.peekLine(0)
	if err != nil {
		return err
	}
	for _, output := range otherOutputs {
		if output.firstLine.Match(first) {
			return errors.New("the file is " + output.description)
		}
	}
	hasHeader := len(o.Columns) == 0
	if hasHeader && quotedJSON.Match(first) {
		return errors.New("the file is JSON that is quoted as CSV: " + jsonExportHint)
	}
	second, _, err := w.peekLine(next)
	switch {
	case err != nil: // readRow will hit the same error
	case string(first) == "--" && bytes.HasPrefix(second, []byte("-- PostgreSQL database ")):
		return explainPGDump(w)
	case bytes.HasPrefix(first, []byte(" ")) && headerRule.Match(second):
		return fmt.Errorf("the file is an aligned table from psql: %s; %s", postgresExportHint, jsonExportHint)
	case hasHeader && o.Format == Auto && isJSONRow(second):
		return fmt.Errorf("line %d (%.40q) is a column name above JSON: %s, or use --skip-rows %[1]d",
			w.consumedLines+1, first, jsonExportHint)
	}
	return nil
}

// explainPGDump returns an error with the flags that select the first table in the output of pg_dump.
func explainPGDump(w *lookaheadBuffer) error {
	for line, off := w.consumedLines+1, 0; off < formatDetectionBytes; line++ {
		text, next, err := w.peekLine(off)
		if err != nil {
			break
		}
		if match := copyStatement.FindSubmatch(text); match != nil {
			columns := strings.NewReplacer(", ", ",", "'", `'\''`).Replace(string(match[2]))
			return fmt.Errorf("the file is an SQL script from pg_dump: to import its first table, %s, "+
				"use --skip-rows %d --columns '%s' --escapes postgres", match[1], line, columns)
		}
		off = next
	}
	return errors.New("the file is an SQL script from pg_dump: " + postgresExportHint)
}

// readFooter consumes the next line, which has the given text and end offset, if it is psql's footer. The
// result is invalid if the footer's count differs from the number of rows.
func (t *tableReader) readFooter(text []byte, end int) (_ Row, isFooter bool) {
	if t.escapes.decodes() || !isPSQLFooter(text) {
		return Row{}, false
	}
	if _, _, err := t.input.peekLine(end); !errors.Is(err, io.EOF) {
		return Row{}, false
	}
	count := string(psqlFooter.FindSubmatch(text)[1])
	matches := count == strconv.Itoa(t.rowNumber)
	if !matches && len(t.columns) == 1 {
		return Row{}, false // the line can be a value
	}
	t.input.consume(end, 1)
	t.rowNumber++
	row := Row{Number: t.rowNumber, Line: t.input.consumedLines}
	if !matches {
		row.Err = fmt.Errorf("the footer of psql counts %s rows, but the file has %d; psql -A does not protect "+
			"line breaks and delimiters in values, so %s", count, t.rowNumber-1, postgresExportHint)
		return row, true
	}
	if t.sawQuotedField && t.quotesUnset {
		row.Err = errors.New("the line is the footer of psql -A, which does not quote fields, " +
			"but quotation marks were removed from earlier rows; import the file again, and " + quotesFlagHint)
		return row, true
	}
	t.warn(fmt.Sprintf("line %d is the footer of psql, so it is skipped", row.Line))
	return row, true
}

func isPSQLFooter(line []byte) bool {
	return len(line) > 0 && line[0] == '(' && psqlFooter.Match(line)
}
