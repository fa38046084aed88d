package console

import (
	"bytes"
	"encoding/json"
	"strings"
)

// maxIndentedDepth is the deepest nesting of JSON that is indented. Indentation multiplies the size of a
// value by its depth.
const maxIndentedDepth = 32

const jsonSpace = " \t\r\n"

// isJSONDocument reports whether value is a JSON object or array.
func isJSONDocument(value []byte) bool {
	value = bytes.TrimLeft(value, jsonSpace)
	return len(value) > 0 && (value[0] == '{' || value[0] == '[') && json.Valid(value)
}

// indentJSON indents a JSON document, or the start of one, which json.Indent would reject. It changes
// only the white space between tokens, so numbers, escapes, and the order and repetition of keys stay as
// stored. Levels below maxIndentedDepth stay on one line. It stops once the result is longer than limit.
func indentJSON(text []byte, limit int) string {
	var out strings.Builder
	depth := 0
	breakLine := func(indent int) {
		if depth <= maxIndentedDepth {
			out.WriteString("\n" + strings.Repeat("  ", indent))
		}
	}
	var previous byte // the first byte of the previous token
	for text = bytes.TrimLeft(text, jsonSpace); len(text) > 0 && out.Len() <= limit; {
		token := text[:jsonTokenLength(text)]
		opened, closes := previous == '{' || previous == '[', token[0] == '}' || token[0] == ']'
		switch {
		case opened && closes: // an empty object or array
		case opened, previous == ',':
			breakLine(depth)
		case closes:
			breakLine(depth - 1)
		case previous == ':':
			out.WriteByte(' ')
		}
		out.Write(token)
		if previous = token[0]; previous == '{' || previous == '[' {
			depth++
		} else if closes {
			depth--
		}
		text = bytes.TrimLeft(text[len(token):], jsonSpace)
	}
	return out.String()
}

// jsonTokenLength returns the length of the string at the start of text, or 1 if there is none. Numbers and
// literals can be copied byte by byte, because they contain no punctuation.
func jsonTokenLength(text []byte) int {
	if text[0] != '"' {
		return 1
	}
	for i := 1; i < len(text); i++ {
		switch text[i] {
		case '\\':
			i++
		case '"':
			return i + 1
		}
	}
	return len(text)
}
