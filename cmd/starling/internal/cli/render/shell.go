package render

import "github.com/starling-db/starling/internal/encoding/shellquote"

// ShellQuote is [shellquote.Word] for keys and other byte strings.
func ShellQuote(b []byte) string { return shellquote.Word(string(b)) }
