package rows

import (
	"fmt"
	"slices"
	"strings"
)

const (
	// nullWord is how mysql --batch prints both a null and the string "NULL".
	nullWord = "NULL"
	// postgresCSVFlags are the flags for a file from COPY in the CSV format.
	postgresCSVFlags = "--escapes none --null ''"
)

// A suspicion looks for a sign that the options do not match a file. It receives each record before its
// escapes are decoded, and returns a warning or "". It only warns, because every sign can occur in a value,
// and the row is stored exactly as the options prescribe.
type suspicion func(record) string

// suspicionsFor returns the suspicions that no option has settled.
func suspicionsFor(o Options, delimiter string) (all []suspicion) {
	add := func(applies bool, s suspicion) {
		if applies {
			all = append(all, s)
		}
	}
	mayHaveQuotes := o.Quotes == QuotesAuto
	add(mayHaveQuotes && o.Escapes == EscapesPostgres, suspectPostgresCSV(delimiter))
	add(mayHaveQuotes && (o.Escapes == EscapesMySQL || !o.Escapes.decodes()), suspectSingleQuotes())
	add(delimiter == "|" && o.Delimiter == "" && len(o.Columns) > 1, suspectPadding)
	if o.nullText() == nil {
		add(o.Escapes == EscapesMySQL || !o.Escapes.decodes(), suspectNullWord())
		add(o.Escapes == EscapesNone, suspectNullMarker)
		add(!o.Escapes.decodes(), suspectEmptyNulls())
	}
	return all
}

// checkSuspicions reports the warnings for the record that starts on the given line.
func (t *tableReader) checkSuspicions(r record, line int) {
	t.suspicions = slices.DeleteFunc(t.suspicions, func(suspect suspicion) bool {
		warning := suspect(r)
		if warning != "" {
			t.warn(fmt.Sprintf("line %d: %s", line, warning))
		}
		return warning != ""
	})
}

// hasUnquoted reports whether a field that the dialect did not read as quoted matches.
func (r record) hasUnquoted(matches func(field string) bool) bool {
	for i, field := range r.fields {
		if !r.isQuoted[i] && matches(field) {
			return true
		}
	}
	return false
}

func equals(text string) func(string) bool {
	return func(field string) bool { return field == text }
}

func isEnclosedBy(quote byte) func(string) bool {
	return func(field string) bool { return len(field) > 1 && field[0] == quote && field[len(field)-1] == quote }
}

// suspectPostgresCSV looks for COPY's CSV format in a file that is read as its text format.
func suspectPostgresCSV(delimiter string) suspicion {
	// The text format has tabs by default. With another delimiter, any field on which the formats differ is suspect.
	isSuspect := func(field string) bool {
		return strings.HasPrefix(field, `"`) || strings.Contains(field, `\`) && field != nullMarker
	}
	if delimiter == "\t" {
		isSuspect = func(field string) bool {
			isBytea := strings.HasPrefix(field, `\x`) // the text format has \\x
			return isBytea || strings.HasPrefix(field, `"`) && (strings.Contains(field, `""`) || !strings.Contains(field[1:], `"`))
		}
	}
	return func(r record) string {
		allEnclosed := !r.hasUnquoted(func(field string) bool { return !isEnclosedBy('"')(field) })
		if !allEnclosed && !r.hasUnquoted(isSuspect) {
			return ""
		}
		return "the file may be CSV, but --escapes postgres decodes its backslashes and keeps its quotation marks; " +
			"if it was exported as CSV, import it again with " + postgresCSVFlags + ", and otherwise add --quotes none"
	}
}

// suspectSingleQuotes looks for fields in single quotes, until it sees one in quotation marks.
func suspectSingleQuotes() suspicion {
	sawQuotedField := false
	return func(r record) string {
		sawQuotedField = sawQuotedField || r.hasQuotedField
		if sawQuotedField || !r.hasUnquoted(isEnclosedBy('\'')) {
			return ""
		}
		return `the single quotes are kept as text; use --quote-char "'" if they enclose the fields`
	}
}

// suspectPadding looks for psql's aligned table without its header, which has a space on both sides of every field
// but the last.
func suspectPadding(r record) string {
	for i, field := range r.fields {
		if !strings.HasPrefix(field, " ") || i < len(r.fields)-1 && !strings.HasSuffix(field, " ") {
			return ""
		}
	}
	return "the spaces around the fields are kept as text; if psql aligned the table, " + postgresExportHint
}

// suspectNullWord looks for nullWord, until nullMarker shows that the file has another notation.
func suspectNullWord() suspicion {
	sawMarker := false
	return func(r record) string {
		sawMarker = sawMarker || r.hasUnquoted(equals(nullMarker))
		if sawMarker || !r.hasUnquoted(equals(nullWord)) {
			return ""
		}
		return "NULL is stored as a string; use --null NULL if it represents a null, as in the output of mysql --batch"
	}
}

// suspectNullMarker looks for nullMarker in a file without escapes.
func suspectNullMarker(r record) string {
	if !r.hasUnquoted(equals(nullMarker)) {
		return ""
	}
	return `\N is stored as a string; use --null '\N' if it represents a null`
}

// suspectEmptyNulls looks for a column with both quoted and unquoted empty fields, by which PostgreSQL's CSV
// distinguishes an empty string from a null.
func suspectEmptyNulls() suspicion {
	firstIsQuoted := map[int]bool{} // by column
	return func(r record) string {
		for i, field := range r.fields {
			if field != "" {
				continue
			}
			if first, seen := firstIsQuoted[i]; !seen {
				firstIsQuoted[i] = r.isQuoted[i]
			} else if first != r.isQuoted[i] {
				return "quoted and unquoted empty fields are both stored as empty strings; " +
					"use --null '' if the unquoted ones represent nulls, as in PostgreSQL's CSV"
			}
		}
		return ""
	}
}
