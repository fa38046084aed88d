// Package render formats the results of commands as tables, text and JSON. It has no state of its
// own and writes only to the writers that it is given. Formatting that the web console also uses is
// in package humanize.
//
// # JSON
//
// The JSON output is a public interface: fields may be added, but never renamed or removed.
// [JSONValue] converts a result to its JSON form, and [EncodeJSON] writes it. [Item] and [Version]
// use json tags. For the other types, the jsonFieldsByType table lists the fields to output, which
// are read by reflection. The comment on jsonFieldsByType explains how to add a field or a type.
//
// # User data
//
// Keys and values are arbitrary bytes and may contain terminal escape sequences. [Table] does not
// escape them, so callers must choose an encoding: [humanize.Printable] for tables and messages,
// [ShellQuote] for suggested command lines, and [TextOrBase64] for JSON. [ValueLines] returns the
// exact bytes, for output that programs read. On a terminal, package cmdenv escapes the control
// characters that remain.
package render
